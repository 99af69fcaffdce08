//! The bytes of the alternatives in reports and their answers: spreads of load, orders and verdicts.

use proto::{
    convert::required,
    placement::{self as wire, busy_region::Spread as WireSpread, order::Order as WireOrder},
};
use types::{PeerId, RegionId};

use super::{Error, Field, Result, unknown};
use crate::core::api::{
    protocol::{BusyRegion, Order, Spread},
    request::Verdict,
};

proto::message_fields! { BusyRegion => wire::BusyRegion, Order => wire::Order }

impl From<BusyRegion> for wire::BusyRegion {
    fn from(BusyRegion { region_id, read_rate, write_rate, spread }: BusyRegion) -> wire::BusyRegion {
        let spread = match spread {
            Spread::Unknown => None,
            Spread::Middle(key) => Some(WireSpread::MiddleKey(key)),
            Spread::OneKey(key) => Some(WireSpread::OneKey(key)),
            Spread::Ascending => Some(WireSpread::IsAscending(true)),
        };
        wire::BusyRegion { region_id: region_id.0, read_rate, write_rate, spread }
    }
}

impl From<wire::BusyRegion> for BusyRegion {
    fn from(wire::BusyRegion { region_id, read_rate, write_rate, spread }: wire::BusyRegion) -> BusyRegion {
        let spread = match spread {
            None => Spread::Unknown,
            Some(WireSpread::MiddleKey(key)) => Spread::Middle(key),
            Some(WireSpread::OneKey(key)) => Spread::OneKey(key),
            Some(WireSpread::IsAscending(_)) => Spread::Ascending,
        };
        BusyRegion { region_id: RegionId(region_id), read_rate, write_rate, spread }
    }
}

impl From<Order> for wire::Order {
    fn from(order: Order) -> wire::Order {
        let (region_id, order, epoch) = match order {
            Order::Split(region_id, epoch, key) => (region_id, WireOrder::SplitKey(key), Some(epoch.into())),
            Order::Digest(region_id, command) => (region_id, WireOrder::Digest(command.into()), None),
            Order::Dispute(region_id) => (region_id, WireOrder::IsDisputed(true), None),
            Order::Quarantine(region_id, peer_id) => {
                (region_id, WireOrder::QuarantinedPeerId(peer_id.0), None)
            }
        };
        wire::Order { region_id: region_id.0, order: Some(order), epoch }
    }
}

impl TryFrom<wire::Order> for Order {
    type Error = Error;

    fn try_from(wire::Order { region_id, order, epoch }: wire::Order) -> Result<Order> {
        let region_id = RegionId(region_id);
        Ok(match required(order, "Order", "a known order")? {
            WireOrder::SplitKey(key) => {
                Order::Split(region_id, required(epoch, "Order", "epoch")?.into(), key)
            }
            WireOrder::Digest(command) => Order::Digest(region_id, command.try_into()?),
            WireOrder::IsDisputed(_) => Order::Dispute(region_id),
            WireOrder::QuarantinedPeerId(peer_id) => Order::Quarantine(region_id, PeerId(peer_id)),
        })
    }
}

impl Field<i32> for Verdict {
    fn into_wire(self) -> i32 {
        let verdict = match self {
            Verdict::Pending => wire::Verdict::Unspecified,
            Verdict::Sound => wire::Verdict::Sound,
            Verdict::Corrupt => wire::Verdict::Damaged,
            Verdict::Disputed => wire::Verdict::Disputed,
            Verdict::Unknown => wire::Verdict::Unknown,
        };
        verdict.into()
    }

    fn from_wire(number: i32, message: &'static str, field: &'static str) -> Result<Verdict> {
        let all = [Verdict::Pending, Verdict::Sound, Verdict::Corrupt, Verdict::Disputed, Verdict::Unknown];
        all.into_iter()
            .find(|verdict| verdict.into_wire() == number)
            .ok_or_else(|| unknown(message, field, number))
    }
}
