//! The procedures that a caller runs: the server, or the simulator in its place.
//!
//! A procedure of several calls has to survive lost answers and restarts, which is hard to test through sockets. So each
//! driver only decides: it takes the result of the last action, and returns the next one. No driver has a clock or a
//! connection.
//!
//! | module | procedure |
//! | --- | --- |
//! | `bootstrapping` | creates a cluster, or joins one |
//! | `contact` | greets the other stores after a start |
//! | `division` | splits regions at many keys |
//! | `scattering` | spreads many regions over the stores |
//! | `recovery` | restores regions that have lost their majority |

pub mod bootstrapping;
pub mod contact;
pub mod division;
pub mod recovery;
pub mod scattering;
