//! Failures as the program reports them: the error, its causes, and a hint about what to do.

use std::{error::Error, fmt};

use crate::moment::Moment;

/// An error that ends a command.
#[derive(Debug)]
pub struct Failure {
    message: String,
    causes: Vec<String>,
    hint: Option<String>,
    code: Code,
}

/// The meaning of an exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// The command did what it should.
    Done,
    /// The command failed.
    Failed,
    /// The command line or the configuration is wrong.
    Usage,
    /// No store answers.
    Unreachable,
    /// There is no such store, region, operation or key.
    NotFound,
    /// The command was refused, and nothing was done.
    Refused,
    /// A part of the answer is missing.
    Partial,
    /// The time of the wait is up, and the operation goes on.
    TimedOut,
    /// A part of the cluster is unavailable.
    Unavailable,
    /// The cluster works, and needs attention.
    Attention,
    /// The answers of the cluster are wrong.
    Violation,
    /// Changes after the cursor of a watch are gone.
    FellBehind,
    /// Ctrl-C ended the command.
    Interrupted,
}

/// A result of a command.
pub type Result<T> = std::result::Result<T, Failure>;

impl Failure {
    /// Makes a failure of which only this is known.
    pub fn new(code: Code, message: impl Into<String>) -> Failure {
        Failure { message: message.into(), causes: Vec::new(), hint: None, code }
    }

    /// Adds an error and its sources as causes.
    pub fn because(mut self, error: &(dyn Error + 'static)) -> Failure {
        let mut next = Some(error);
        while let Some(error) = next {
            let text = error.to_string();
            // Some errors repeat their source in their own text.
            if self.causes.last().is_none_or(|last| !last.contains(&text)) {
                self.causes.push(text);
            }
            next = error.source();
        }
        self
    }

    /// Adds what to do about it.
    pub fn hint(mut self, hint: impl Into<String>) -> Failure {
        self.hint = Some(hint.into());
        self
    }

    /// Removes secrets from the causes.
    pub(crate) fn without(mut self, secrets: &[String]) -> Failure {
        for cause in &mut self.causes {
            secrets.iter().for_each(|secret| *cause = cause.replace(secret, "(secret)"));
        }
        self
    }

    pub fn code(&self) -> Code {
        self.code
    }

    /// Returns the exit code of the program.
    pub fn exit_code(&self) -> u8 {
        self.code.number()
    }

    /// Returns the failure as a line of a store's JSON log.
    pub fn to_log_line(&self) -> String {
        let line = serde_json::json!({
            "timestamp": Moment::now(),
            "level": "ERROR",
            "message": self.message,
            "cause": (!self.causes.is_empty()).then(|| self.causes.join(": ")),
            "hint": self.hint,
        });
        input::escaped_json(&line.to_string())
    }

    /// Returns true if another store, or the same one a little later, may answer the same question.
    pub(crate) fn may_pass(&self) -> bool {
        matches!(self.code, Code::Unreachable | Code::Unavailable)
    }
}

impl Code {
    /// Returns the number with which the program ends.
    pub fn number(self) -> u8 {
        match self {
            Code::Done => 0,
            Code::Failed => 1,
            Code::Usage => 2,
            Code::Unreachable => 3,
            Code::NotFound => 4,
            Code::Refused => 5,
            Code::Partial => 6,
            Code::TimedOut => 7,
            Code::Unavailable => 10,
            Code::Attention => 11,
            Code::Violation => 13,
            Code::FellBehind => 14,
            Code::Interrupted => 130,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error: {}", self.message)?;
        for cause in &self.causes {
            write!(f, "\ncause: {cause}")?;
        }
        if let Some(hint) = &self.hint {
            write!(f, "\nhint: {hint}")?;
        }
        Ok(())
    }
}

impl Error for Failure {}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Failure {
        let error = match error.downcast() {
            Ok(failure) => return failure,
            Err(other) => other,
        };
        let mut causes = error.chain().map(ToString::to_string);
        let message = causes.next().unwrap_or_default();
        Failure { message, causes: causes.collect(), hint: None, code: Code::Failed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_says_what_why_and_what_to_do() {
        let cause = std::io::Error::other("the moon is full");
        let failure = Failure::new(Code::Refused, "howl").because(&cause).hint("wait a day");
        assert_eq!(failure.to_string(), "error: howl\ncause: the moon is full\nhint: wait a day");
    }
}
