//! Faults under load: their grammar, their times, their execution and their effect.
//!
//! ```text
//!   --fault ─▶ Fault ─▶ schedule: a Step for each time ─▶ inject ─▶ Injection ─▶ impact, from the seconds of the run
//! ```

mod impact;
mod inject;
mod schedule;

use std::{fmt, str::FromStr, time::Duration};

use clap::ValueEnum;

pub(crate) use self::{
    impact::{Impact, impacts},
    inject::Injector,
    schedule::{Step, schedule},
};

/// The text of `--fault`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Fault {
    text: String,
    /// Absent: the seed draws an action for each time.
    action: Option<Action>,
    victim: Option<Victim>,
    timing: Timing,
    /// The time until a killed store starts again, or a paused one goes on.
    length: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Action {
    Kill,
    Pause,
    /// `SIGTERM`, and a restart as soon as the store has exited.
    Restart,
    Split,
    Move,
    Transfer,
}

/// The store that a fault hits. Without one, the seed draws it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    /// The store that takes the writes of the busiest key.
    Leader,
    Follower,
    /// The store with this number, from 1.
    Store(usize),
}

/// The times of a fault, from the end of the warm-up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Timing {
    At(Duration),
    AtRandom,
    Every(Duration),
}

impl Action {
    fn hits_store(self) -> bool {
        matches!(self, Action::Kill | Action::Pause | Action::Restart)
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(text: &str) -> Result<Fault, String> {
        let line = text.to_lowercase().replace("t=", "at ");
        let (mut action, mut victim, mut timing, mut length) = (None, None, None, None);
        let mut words =
            line.split_whitespace().filter(|word| !["the", "a", "store"].contains(word)).peekable();
        while let Some(word) = words.next() {
            let is_repeated = match word {
                "at" if words.next_if_eq(&"random").is_some() => timing.replace(Timing::AtRandom).is_some(),
                "at" => timing.replace(Timing::At(time(word, words.next())?)).is_some(),
                "every" => timing.replace(Timing::Every(time(word, words.next())?)).is_some(),
                "for" => length.replace(time(word, words.next())?).is_some(),
                "leader" => victim.replace(Victim::Leader).is_some(),
                "follower" => victim.replace(Victim::Follower).is_some(),
                "random" => action.replace(None).is_some(),
                _ => match (word.parse(), Action::from_str(word, true)) {
                    (Ok(number), _) => victim.replace(Victim::Store(number)).is_some(),
                    (_, Ok(named)) => action.replace(Some(named)).is_some(),
                    (Err(_), Err(_)) => {
                        return Err(format!("{word:?} is unknown; a fault is like {EXAMPLE}"));
                    }
                },
            };
            if is_repeated {
                return Err(format!("{word:?} is one too many; give each fault its own --fault"));
            }
        }
        let action =
            action.ok_or("it names no action: kill, pause, restart, split, move, transfer or random")?;
        let timing = timing.ok_or("it names no time: `at 10s`, `at random` or `every 10s`")?;
        if victim.is_some() && !action.is_some_and(Action::hits_store) {
            return Err("only kill, pause and restart name a store".to_owned());
        }
        if length.is_some() && !matches!(action, Some(Action::Kill | Action::Pause)) {
            return Err("only kill and pause last `for` a time".to_owned());
        }
        Ok(Fault {
            text: text.split_whitespace().collect::<Vec<_>>().join(" "),
            action,
            victim,
            timing,
            length,
        })
    }
}

const EXAMPLE: &str =
    "'kill leader at 10s for 5s', 'pause 2 at 1min', 'split every 5s' or 'random every 10s'";

fn time(word: &str, text: Option<&str>) -> Result<Duration, String> {
    let text = text.ok_or_else(|| format!("no time follows {word:?}"))?;
    let time =
        input::duration(&input::in_seconds(text)).map_err(|reason| format!("{word} {text}: {reason}"))?;
    if time < Duration::from_hours(365 * 24) {
        Ok(time)
    } else {
        Err(format!("{word} {text}: it is a year or more"))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_a_fault_come_in_any_order() {
        let seconds = Duration::from_secs;
        for text in
            ["kill leader at 10s for 5s", "t=10s KILL the leader for 5", "for 5000ms  at 10 leader kill"]
        {
            let Fault { action, victim, timing, length, .. } = text.parse().unwrap();
            let wanted =
                (Some(Action::Kill), Some(Victim::Leader), Timing::At(seconds(10)), Some(seconds(5)));
            assert_eq!((action, victim, timing, length), wanted, "{text}");
        }
        let Fault { victim, timing, .. } = "pause store 2 at random".parse().unwrap();
        assert_eq!((victim, timing), (Some(Victim::Store(2)), Timing::AtRandom));
    }

    #[test]
    fn a_wrong_fault_is_named_with_its_cause() {
        for (text, cause) in [
            ("", "no action"),
            ("kill leader", "no time"),
            ("kill at", "no time follows"),
            ("kill at soon", "at soon"),
            ("explode at 1s", "\"explode\" is unknown"),
            ("kill 1 2 at 1s", "one too many"),
            ("split leader at 1s", "name a store"),
            ("restart at 1s for 1s", "`for`"),
            ("kill at 999999d", "a year"),
        ] {
            assert!(text.parse::<Fault>().unwrap_err().contains(cause), "{text}");
        }
    }
}
