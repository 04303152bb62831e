//! Reads the service config of gRPC, in the JSON mapping of protobuf.

use std::time::Duration;

use serde_json::Value;

use super::{layer::CallPolicy, method::MethodPolicy, unique_keys::UniqueKeys};
use crate::{
    message::{Code, Result, Status},
    platform::text::{OneLine, warn},
};

impl CallPolicy {
    /// Reads a service config of gRPC: `retryThrottling`, and in `methodConfig` the fields `name`, `timeout`,
    /// `waitForReady`, `retryPolicy` and `hedgingPolicy`. As in gRPC, more than five attempts count as five.
    ///
    /// Other fields have no effect. A warning and [`unsupported`](Self::unsupported) name them.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` with the path of the first invalid field.
    pub fn from_json(text: &str) -> Result<Self> {
        let text = text.trim_start_matches('\u{feff}');
        let value = serde_json::from_str(text)
            .and_then(|UniqueKeys| serde_json::from_str(text))
            .map_err(|error| {
                Status::invalid_argument(format!("the service config is not valid JSON: {error}"))
            })?;
        let mut this = Self::new();
        let [methods, budget] = this.fields(
            Field {
                path: String::new(),
                value,
            },
            ["methodConfig", "retryThrottling"],
        )?;
        for entry in methods.items()? {
            this.add_entry(entry)?;
        }
        if budget.is_set() {
            let [max, ratio] = this.fields(budget, ["maxTokens", "tokenRatio"])?;
            let max = max.number("an integer from 1 to 1000", |it| {
                it.fract() == 0.0 && (1.0..=1000.0).contains(&it)
            })?;
            this = this.retry_budget(
                max as u32,
                ratio.number("a number of at least 0.001", |it| it >= 0.001)?,
            );
        }
        if !this.unsupported.is_empty() {
            warn(&format!(
                "these fields of the service config have no effect: {}",
                this.unsupported.join(", ")
            ));
        }
        Ok(this)
    }

    fn add_entry(&mut self, entry: Field) -> Result<()> {
        let [names, timeout, waits, retry, hedging] = self.fields(
            entry,
            [
                "name",
                "timeout",
                "waitForReady",
                "retryPolicy",
                "hedgingPolicy",
            ],
        )?;
        let mut policy = match (retry.is_set(), hedging.is_set()) {
            (true, true) => {
                return Err(hedging.invalid("an entry cannot have both this and `retryPolicy`"));
            }
            (true, false) => self.retry(retry)?,
            (false, true) => self.hedging(hedging)?,
            (false, false) => MethodPolicy::new(),
        };
        // The libraries for C++ and Python also read zero as no limit.
        policy.timeout = Some(timeout.duration()?).filter(|it| !it.is_zero());
        policy.waits = waits.is_set()
            && waits
                .value
                .as_bool()
                .ok_or_else(|| waits.expected("true or false"))?;
        if names.items()?.is_empty() {
            self.unsupported.push(format!(
                "{} (no name)",
                names.path.trim_end_matches(".name")
            ));
        }
        for name in names.items()? {
            let known = self.unsupported.len();
            let [service, method] = self.fields(name.clone(), ["service", "method"])?;
            // A misspelt key would extend the retries to other methods.
            if self.unsupported.len() > known {
                return Err(name.expected("only `service` and `method`"));
            }
            let key = match (service.name()?, method.name()?) {
                (service, "") => service.to_owned(),
                ("", _) => return Err(service.expected("the service of the method")),
                (service, method) => format!("{service}/{method}"),
            };
            if self.methods.insert(key, policy.clone()).is_some() {
                return Err(name.invalid("this name has an earlier entry"));
            }
        }
        Ok(())
    }

    fn retry(&mut self, field: Field) -> Result<MethodPolicy> {
        let [max, first, longest, multiplier, codes] = self.fields(
            field,
            [
                "maxAttempts",
                "initialBackoff",
                "maxBackoff",
                "backoffMultiplier",
                "retryableStatusCodes",
            ],
        )?;
        let positive = |field: Field| {
            Some(field.duration()?)
                .filter(|it| !it.is_zero())
                .ok_or_else(|| field.expected("a time above zero, such as \"0.1s\""))
        };
        let policy = MethodPolicy::new()
            .retry(max.attempts()?, codes.codes()?)
            .backoff(
                positive(first)?,
                positive(longest)?,
                multiplier.number("a number above zero", |it| it > 0.0)?,
            );
        if policy.rule.codes == crate::call::retry::Codes::NONE {
            return Err(codes.expected("at least one code, such as [\"UNAVAILABLE\"]"));
        }
        Ok(policy)
    }

    fn hedging(&mut self, field: Field) -> Result<MethodPolicy> {
        let [max, delay, codes] = self.fields(
            field,
            ["maxAttempts", "hedgingDelay", "nonFatalStatusCodes"],
        )?;
        Ok(MethodPolicy::new().hedge(max.attempts()?, delay.duration()?, codes.codes()?))
    }

    /// Returns these fields of an object, and records the others. Protobuf also permits `max_attempts`, and Go `MaxAttempts`.
    fn fields<const N: usize>(&mut self, object: Field, names: [&str; N]) -> Result<[Field; N]> {
        let Value::Object(values) = object.value else {
            return Err(object.expected("an object"));
        };
        let path = |name: &str| {
            if object.path.is_empty() {
                name.to_owned()
            } else {
                format!("{}.{name}", object.path)
            }
        };
        let mut fields = names.map(|it| Field {
            path: path(it),
            value: Value::Null,
        });
        for (key, value) in values {
            match names
                .iter()
                .position(|it| it.eq_ignore_ascii_case(&key.replace('_', "")))
            {
                Some(at) if fields[at].is_set() => {
                    return Err(fields[at].invalid("the field is given twice"));
                }
                Some(at) => fields[at].value = value,
                None => self.unsupported.push(path(&key)),
            }
        }
        Ok(fields)
    }
}

/// A missing field has the value `null`.
#[derive(Clone)]
struct Field {
    path: String,
    value: Value,
}

impl Field {
    fn is_set(&self) -> bool {
        !self.value.is_null()
    }

    fn items(&self) -> Result<Vec<Self>> {
        match &self.value {
            Value::Null => Ok(Vec::new()),
            Value::Array(items) => Ok(items
                .iter()
                .enumerate()
                .map(|(at, it)| Self {
                    path: format!("{}[{at}]", self.path),
                    value: it.clone(),
                })
                .collect()),
            _ => Err(self.expected("a list")),
        }
    }

    fn text_or(&self, default: &'static str) -> Option<&str> {
        self.value
            .as_str()
            .or_else(|| (!self.is_set()).then_some(default))
    }

    fn name(&self) -> Result<&str> {
        let name = self.text_or("");
        name.filter(|it| !it.contains(|it: char| "/*".contains(it) || it.is_whitespace()))
            .ok_or_else(|| self.expected("a name without `/`, `*` or spaces"))
    }

    fn number(&self, what: &str, is_valid: fn(f64) -> bool) -> Result<f64> {
        let number = self
            .value
            .as_f64()
            .or_else(|| self.value.as_str()?.parse().ok());
        number
            .filter(|it| it.is_finite() && is_valid(*it))
            .ok_or_else(|| self.expected(what))
    }

    fn attempts(&self) -> Result<u32> {
        Ok(
            MAX_ATTEMPTS.min(self.number("an integer of at least 2", |it| {
                it.fract() == 0.0 && it >= 2.0
            })? as u32),
        )
    }

    fn duration(&self) -> Result<Duration> {
        let parse = |text: &str| {
            let seconds = text
                .strip_suffix('s')
                .filter(|it| it.bytes().all(|it| it.is_ascii_digit() || it == b'.'))?;
            Some(Duration::from_secs_f64(
                seconds.parse().ok().filter(|it| *it <= MAX_SECONDS)?,
            ))
        };
        self.text_or("0s")
            .and_then(parse)
            .ok_or_else(|| self.expected("seconds, such as \"1.5s\""))
    }

    fn codes(&self) -> Result<Vec<Code>> {
        let code = |field: &Self| {
            let name = field.value.as_str().unwrap_or_default();
            Code::ALL
                .into_iter()
                .find(|it| field.value == it.number() || name.eq_ignore_ascii_case(it.name()))
                .ok_or_else(|| field.expected("a status code, such as \"UNAVAILABLE\" or 14"))
        };
        self.items()?.iter().map(code).collect()
    }

    fn expected(&self, what: &str) -> Status {
        if self.is_set() {
            self.invalid(&format!(
                "expected {what}, not {:.80}",
                self.value.to_string()
            ))
        } else {
            self.invalid(&format!("missing; expected {what}"))
        }
    }

    fn invalid(&self, why: &str) -> Status {
        let path = if self.path.is_empty() {
            "its top"
        } else {
            &self.path
        };
        Status::invalid_argument(format!(
            "invalid service config at {path}: {}",
            OneLine(why)
        ))
    }
}

const MAX_ATTEMPTS: u32 = 5;

/// Limit of `google.protobuf.Duration`.
const MAX_SECONDS: f64 = 315_576_000_000.0;
