//! [`Qmp`]: a session of the QEMU Machine Protocol. Messages are lines of JSON, and events can arrive between a command and its answer.

use std::{collections::VecDeque, io, time::Duration};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{
        UnixStream,
        unix::{OwnedReadHalf, OwnedWriteHalf},
    },
};
use uuid::Uuid;

use super::super::system::active_timeout;

/// Session with one process.
#[derive(Debug)]
pub(crate) struct Qmp {
    reader: BufReader<OwnedReadHalf>,
    writer: OwnedWriteHalf,
    /// Incomplete line that is being read.
    line: Vec<u8>,
    events: VecDeque<Value>,
    /// Identifier of this session and number of its commands. QEMU may send answers to the commands of an earlier session.
    id: (Uuid, u64),
}

impl Qmp {
    /// Starts a session on a new connection: reads the greeting and negotiates capabilities.
    pub(crate) async fn greet(stream: UnixStream) -> io::Result<Self> {
        let (reader, writer) = stream.into_split();
        let mut qmp = Self {
            reader: BufReader::new(reader),
            writer,
            line: Vec::new(),
            events: VecDeque::new(),
            id: (Uuid::new_v4(), 0),
        };
        let greeting = active_timeout(ANSWER_TIMEOUT, qmp.read()).await;
        let greeting = greeting.ok_or(io::ErrorKind::TimedOut)??;
        if greeting.get("QMP").is_none() {
            return Err(other(format!("this is not QEMU: {greeting}")));
        }
        qmp.command("qmp_capabilities", Value::Null).await?;
        Ok(qmp)
    }

    /// Runs a command and returns its result.
    ///
    /// This method is not cancel safe: the command may still be carried out, and an incomplete line would break the session.
    pub(crate) async fn command(&mut self, name: &str, arguments: Value) -> io::Result<Value> {
        self.id.1 += 1;
        let id = format!("{}-{}", self.id.0, self.id.1);
        let mut line = json!({ "execute": name, "id": id });
        if !arguments.is_null() {
            line["arguments"] = arguments;
        }
        let answered = async {
            self.writer
                .write_all(format!("{line}\n").as_bytes())
                .await?;
            loop {
                let mut answer = self.read().await?;
                if answer.get("event").is_some() {
                    self.events.push_back(answer);
                } else if answer.get("id").and_then(Value::as_str) != Some(&id) {
                    // Answer to a command that was cancelled.
                } else if let Some(error) = answer.get("error") {
                    return Err(other(format!("QEMU refuses {name}: {}", error["desc"])));
                } else {
                    return Ok(answer["return"].take());
                }
            }
        };
        match active_timeout(ANSWER_TIMEOUT, answered).await {
            Some(answered) => answered,
            None => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("QEMU did not answer {name} within {ANSWER_TIMEOUT:?}"),
            )),
        }
    }

    /// Returns the next event. This method is cancel safe.
    pub(crate) async fn event(&mut self) -> io::Result<Value> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            let line = self.read().await?;
            if line.get("event").is_some() {
                self.events.push_back(line);
            }
        }
    }

    /// Removes the events with this name from the queue, and returns them.
    pub(crate) fn take(&mut self, name: &str) -> VecDeque<Value> {
        let (taken, others) = self.events.drain(..).partition(|it| it["event"] == name);
        self.events = others;
        taken
    }

    /// Returns events to the front of the queue, in their order.
    pub(crate) fn put_back(&mut self, events: Vec<Value>) {
        for event in events.into_iter().rev() {
            self.events.push_front(event);
        }
    }

    /// Returns the next line. This method is cancel safe: an incomplete line stays in `self.line`.
    async fn read(&mut self) -> io::Result<Value> {
        let room = (MAX_LINE_BYTES - self.line.len().min(MAX_LINE_BYTES)) as u64;
        (&mut self.reader)
            .take(room)
            .read_until(b'\n', &mut self.line)
            .await?;
        if self.line.last() != Some(&b'\n') {
            return Err(if self.line.len() < MAX_LINE_BYTES {
                io::ErrorKind::UnexpectedEof.into()
            } else {
                other(format!(
                    "QEMU sent a line of more than {MAX_LINE_BYTES} bytes"
                ))
            });
        }
        let line = std::mem::take(&mut self.line);
        serde_json::from_slice(&line).map_err(|error| other(format!("QEMU sent no JSON: {error}")))
    }
}

fn other(message: String) -> io::Error {
    io::Error::other(message)
}

const MAX_LINE_BYTES: usize = 1 << 20;
/// Time that QEMU has to answer a command. It normally answers immediately.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    /// A process that was stopped answers the commands of an earlier session when it continues.
    #[tokio::test]
    async fn answers_to_other_sessions_are_ignored() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        tokio::spawn(async move {
            let (reader, mut writer) = theirs.into_split();
            let mut lines = BufReader::new(reader).lines();
            writer.write_all(b"{\"QMP\": {}}\n").await.unwrap();
            while let Some(line) = lines.next_line().await.unwrap() {
                let asked: Value = serde_json::from_str(&line).unwrap();
                for number in 1..4 {
                    let others = [json!(number), json!(format!("{}-{number}", Uuid::nil()))];
                    for id in others {
                        let answer = json!({ "return": "another's", "id": id });
                        writer
                            .write_all(format!("{answer}\n").as_bytes())
                            .await
                            .unwrap();
                    }
                }
                let answer = json!({ "return": asked["execute"], "id": asked["id"] });
                writer
                    .write_all(format!("{answer}\n").as_bytes())
                    .await
                    .unwrap();
            }
        });
        let mut qmp = Qmp::greet(ours).await.unwrap();
        let answer = qmp.command("query-status", Value::Null).await.unwrap();
        assert_eq!(answer, "query-status");
    }
}
