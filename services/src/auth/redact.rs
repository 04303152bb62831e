//! [`Redaction`]: removes what only operators may see from the responses to other callers.

use blixard_rpc::{Message, Result, call::Request, codec::Codec};
use bytes::{Bytes, BytesMut};

use super::{caller::Caller, fields::Redact};
use crate::vm::{
    AddHealthCheckResponse, CancelMigrationResponse, CreateResponse, CreateWithHardwareResponse,
    DeleteResponse, EditResponse, EnableHealthCheckResponse, GetResponse, ListHealthChecksResponse,
    ListResponse, MigrateResponse, PauseResponse, RemoveHealthCheckResponse, RestartResponse,
    ResumeResponse, SetRecoveryResponse, StartResponse, StopResponse, Vm, WatchResponse,
};

/// Returns a machine as a viewer sees it, for output that does not pass through
/// [`Access`](super::Access), such as a status page.
#[must_use]
pub fn redacted(mut vm: Vm) -> Vm {
    vm.redact();
    vm
}

/// Removes the hidden fields from the messages of one response, as long as the caller is not an operator.
pub(super) struct Redaction {
    redact: Redactor,
    codec: Codec,
    caller: Caller,
}

/// Decodes a message, removes its hidden fields, and encodes it again.
type Redactor = fn(Codec, Bytes) -> Result<Bytes>;

impl Redaction {
    /// Returns `None` if the responses of the method have no hidden fields.
    pub(super) fn of(request: &Request, caller: &Caller) -> Option<Self> {
        Some(Self {
            redact: redactor(request.method.path())?,
            codec: request.codec,
            caller: caller.clone(),
        })
    }

    /// Returns the message as the caller may see it now. The roles of the reader of a stream can change.
    pub(super) fn apply(&self, message: Bytes) -> Result<Bytes> {
        if self.caller.is_operator() {
            return Ok(message);
        }
        (self.redact)(self.codec, message)
    }
}

/// A test fails if a method is missing whose response has hidden fields. Methods that require an operator by default are included, because
/// a policy can allow other callers to use them.
fn redactor(path: &str) -> Option<Redactor> {
    Some(match path.strip_prefix("/blixard.vm.v1.VmService/")? {
        "Create" => redact::<CreateResponse>,
        "Start" => redact::<StartResponse>,
        "Stop" => redact::<StopResponse>,
        "Pause" => redact::<PauseResponse>,
        "Resume" => redact::<ResumeResponse>,
        "Restart" => redact::<RestartResponse>,
        "Delete" => redact::<DeleteResponse>,
        "Get" => redact::<GetResponse>,
        "List" => redact::<ListResponse>,
        "Watch" => redact::<WatchResponse>,
        "AddHealthCheck" => redact::<AddHealthCheckResponse>,
        "RemoveHealthCheck" => redact::<RemoveHealthCheckResponse>,
        "EnableHealthCheck" => redact::<EnableHealthCheckResponse>,
        "ListHealthChecks" => redact::<ListHealthChecksResponse>,
        "SetRecovery" => redact::<SetRecoveryResponse>,
        "Migrate" => redact::<MigrateResponse>,
        "CancelMigration" => redact::<CancelMigrationResponse>,
        "CreateWithHardware" => redact::<CreateWithHardwareResponse>,
        "Edit" => redact::<EditResponse>,
        _ => return None,
    })
}

fn redact<T: Message + Redact>(codec: Codec, message: Bytes) -> Result<Bytes> {
    let mut response = T::decode(codec, message)?;
    response.redact();
    let mut encoded = BytesMut::new();
    response.encode(codec, &mut encoded)?;
    Ok(encoded.freeze())
}

#[cfg(test)]
mod tests {
    use std::{
        collections::{BTreeMap, BTreeSet},
        time::Duration,
    };

    use super::{super::fields::decisions, *};
    use crate::permit::HIDDEN;
    use crate::vm::{HealthCheck, HealthCheckStatus, Probe, VmHealth};

    #[test]
    fn texts_are_hidden_in_both_codecs_and_empty_texts_stay() {
        let status = |send: &str, message: &str| HealthCheckStatus {
            check: HealthCheck {
                name: "login".into(),
                probe: Probe::Console {
                    send: send.into(),
                    pattern: "welcome".into(),
                },
                interval: Duration::from_secs(1),
                timeout: Duration::ZERO,
                failures: 3,
                successes: 0,
                disabled: false,
            },
            health: VmHealth::Unhealthy,
            message: message.into(),
        };
        for codec in [Codec::Protobuf, Codec::Postcard] {
            let response = ListHealthChecksResponse {
                health_checks: vec![status("password", "it said: a"), status("", "")],
            };
            let mut encoded = BytesMut::new();
            response.encode(codec, &mut encoded).unwrap();
            let redactor = redactor("/blixard.vm.v1.VmService/ListHealthChecks").unwrap();
            let redacted = redactor(codec, encoded.freeze()).unwrap();
            let seen = ListHealthChecksResponse::decode(codec, redacted).unwrap();
            let mut expected = vec![status(HIDDEN, HIDDEN), status("", "")];
            for status in &mut expected {
                if let Probe::Console { pattern, .. } = &mut status.check.probe {
                    *pattern = HIDDEN.into();
                }
            }
            assert_eq!(seen.health_checks, expected);
        }
    }

    /// Walks the schema of each response of this crate, and compares it with the table of fields.
    #[test]
    fn each_field_of_each_response_has_a_decision() {
        let decisions = decisions();
        let mut missing = BTreeSet::new();
        for service in crate::all_descriptors() {
            let file = service.file_descriptor().unwrap();
            let package = format!(".{}", file.package());
            // All messages of the package, by their full names.
            let mut messages = BTreeMap::new();
            let named = |parent: &str, name: &str| format!("{parent}.{name}");
            let top = file.message_type.iter();
            let mut open: Vec<_> = top.map(|it| (named(&package, it.name()), it)).collect();
            while let Some((name, message)) = open.pop() {
                let nested = message.nested_type.iter();
                open.extend(nested.map(|it| (named(&name, it.name()), it)));
                messages.insert(name, message);
            }
            let service_file = file.service.iter().flat_map(|it| &it.method);
            for (method, described) in service.methods.iter().zip(service_file) {
                assert_eq!(method.name(), described.name());
                let mut has_hidden = false;
                let mut seen = BTreeSet::new();
                let mut open = vec![described.output_type()];
                while let Some(name) = open.pop() {
                    let Some(message) = messages.get(name).filter(|_| seen.insert(name)) else {
                        continue;
                    };
                    let is_entry = message.options.as_ref().is_some_and(|it| it.map_entry());
                    for field in &message.field {
                        let inner = messages.get(field.type_name());
                        open.extend(inner.map(|_| field.type_name()));
                        if is_entry {
                            continue;
                        }
                        let path = format!("{}.{}", &name[package.len() + 1..], field.name());
                        let package = service.name.rsplit('.').nth(2).unwrap();
                        let path = format!("{package}.{path}").replace('_', "").to_lowercase();
                        let decision = decisions.get(&path).copied();
                        has_hidden |= decision == Some("hidden");
                        // The fields of a contained message have decisions of their own.
                        if decision.is_none_or(|it| (it == "parts") != inner.is_some()) {
                            missing.insert(path);
                        }
                    }
                }
                let path = method.path;
                assert_eq!(redactor(path).is_some(), has_hidden, "{path}");
            }
        }
        assert!(
            missing.is_empty(),
            "decide in auth/fields.rs whether only operators see {missing:#?}"
        );
    }
}
