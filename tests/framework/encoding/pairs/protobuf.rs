//! Compares the protobuf of each generated service with protox and prost-reflect, which see only its `.proto` text.

use std::{
    error::Error,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
    vec,
};

use blixard_harness::seed::Seed;
use blixard_rpc::{
    Channel, Dispatch, Memory, Result, Router, Status,
    call::{Amount, Body, BodyStream, Part, Request, Response},
    schema::proto_files,
};
use bytes::Bytes;
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::prost_reflect::{
    DynamicMessage, MessageDescriptor, MethodDescriptor, prost::Message as _,
};

use crate::{
    CALLS, Log, PAIRS, Side, assert_none, decoded::Decoded, meaning::Meaning, sample::Random,
};

#[tokio::test]
async fn an_independent_decoder_reads_and_writes_the_same_values() {
    let mut faults = Vec::new();
    for pair in PAIRS {
        for (side, version) in pair.sides.iter().zip(["old", "new"]) {
            if !side.has_prost
                && let Err(fault) = check(side, Seed::new(pair.seed)).await
            {
                faults.push(format!("{version}_{}: {fault}", pair.seed));
            }
        }
    }
    assert_none(&faults);
}

/// Calls a service with its own client, through a [`Recoder`].
async fn check(side: &Side, mut seed: Seed) -> Result<(), Box<dyn Error>> {
    let (log, seen) = (Log::default(), Arc::default());
    let channel = Channel::new(Recoder {
        server: Channel::new(Memory::new((side.serve)(Router::new(), log.clone()))),
        method: compile(side)?,
        seen: Arc::clone(&seen),
    });
    for _ in 0..CALLS {
        let mut random = || Random {
            seed: seed.branch(),
            is_small: false,
            has_negative_zero: false,
        };
        *log.0.lock().unwrap() = (Some(random()), None);
        let (sent, got) = (side.call)(channel.clone(), random()).await;
        let handled = log.0.lock().unwrap().1.take();
        let (arrived, returned) = handled.ok_or_else(|| format!("sent {sent:?}: {got:?}"))?;
        let is_described = returned.is_ok() || side.describes_error;
        let [returned, got] = [returned, got].map(|(Ok(it) | Err(it))| it);
        let mut seen = std::mem::take(&mut *seen.lock().unwrap()).into_iter();
        for (sent, got, is_described) in [(sent, arrived, true), (returned, got, is_described)] {
            if matches!(got, Meaning::Failed(..)) || !sent.arrives_as(&got, side.terms(Some(side)))
            {
                return Err(format!("sent {sent:?}, which was recoded as {got:?}").into());
            }
            let seen = seen.next();
            if is_described && !seen.as_ref().is_some_and(|it| it.shows(&sent, side.names)) {
                return Err(format!("sent {sent:?}, and the decoder saw {seen:?}").into());
            }
        }
    }
    Ok(())
}

/// Compiles the `.proto` text of a service, and returns its method.
fn compile(side: &Side) -> Result<MethodDescriptor, Box<dyn Error>> {
    let files = proto_files(&[(side.descriptor)()])?;
    let mut compiler = protox::Compiler::with_file_resolver(Texts(files.clone()));
    let pool = compiler
        .open_files(files.iter().map(|it| &it.0))?
        .descriptor_pool();
    let method = pool.services().find_map(|it| it.methods().next());
    Ok(method.ok_or("the text has no method")?)
}

/// The names and texts of `.proto` files.
struct Texts(Vec<(String, String)>);

impl FileResolver for Texts {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        match self.0.iter().find(|it| it.0 == name) {
            Some((_, text)) => File::from_source(name, text),
            None => GoogleFileResolver::new().open_file(name),
        }
    }
}

/// A proxy that decodes each message with prost-reflect, and forwards that library's encoding.
struct Recoder {
    server: Channel,
    method: MethodDescriptor,
    /// The request of the last call, and its response or typed error.
    seen: Arc<Mutex<Vec<Decoded>>>,
}

impl Recoder {
    async fn recode(&self, mut body: Body, of: MessageDescriptor) -> Result<Body> {
        let (mut messages, mut seen) = (Vec::new(), Vec::new());
        while let Some(bytes) = body.next().await {
            let message = DynamicMessage::decode(of.clone(), &bytes?[..])
                .map_err(|error| Status::data_loss(error.to_string()))?;
            seen.push(Decoded::message(&message));
            messages.push(message.encode_to_vec().into());
        }
        self.seen
            .lock()
            .unwrap()
            .extend(seen.into_iter().reduce(Decoded::join));
        Ok(Body::stream(Messages(messages.into_iter())))
    }

    fn decode_error(&self, status: &Status) {
        let details = status.details().iter().filter_map(|detail| {
            let of = self
                .method
                .parent_pool()
                .get_message_by_name(detail.type_url.rsplit('/').next()?)?;
            DynamicMessage::decode(of, &detail.value[..]).ok()
        });
        self.seen
            .lock()
            .unwrap()
            .extend(details.map(|it| Decoded::message(&it)));
    }
}

impl Dispatch for Recoder {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        request.body = self.recode(request.body, self.method.input()).await?;
        let body = match self.server.dispatch(request).await {
            Ok(response) => self.recode(response.body, self.method.output()).await,
            Err(status) => Err(status),
        };
        body.map(Response::new)
            .inspect_err(|it| self.decode_error(it))
    }
}

struct Messages(vec::IntoIter<Bytes>);

impl BodyStream for Messages {
    fn poll_part(mut self: Pin<&mut Self>, _: &mut Context<'_>, _: Amount) -> Poll<Result<Part>> {
        Poll::Ready(self.0.next().map(Ok)).map(Part::of)
    }
}
