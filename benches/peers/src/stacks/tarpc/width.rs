//! The service of `width.proto` in tarpc, on a Unix socket or on the pipes of a child process.

use std::{
    os::fd::{AsFd as _, BorrowedFd},
    process::{Command, Stdio},
    sync::Arc,
};

use futures_util::StreamExt as _;
use tarpc::{
    client, context, serde_transport,
    server::{BaseChannel, Channel as _},
    tokio_serde::formats::Bincode,
    tokio_util::codec::{Framed, LengthDelimitedCodec},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, join},
    net::{UnixListener, UnixStream, unix::pipe},
};

use crate::{
    Outcome,
    driver::process::socket_path,
    messages::shapes::{Shape, for_shapes, pb},
    workloads::width::{Call, Caller, Case, caller, echo},
};

macro_rules! service {
    ($($shape:ident $method:ident),*) => {
        #[allow(clippy::enum_variant_names, dead_code, reason = "generated code")]
        mod service {
            use super::pb;

            #[tarpc::service]
            pub(super) trait Width {
                $(async fn $method(message: pb::$shape) -> pb::$shape;)*
            }
        }

        impl Width for () {
            $(async fn $method(self, _: context::Context, message: pb::$shape) -> pb::$shape { message })*
        }

        fn unary(case: &Case, client: WidthClient) -> Caller {
            match case.shape {
                $(Shape::$shape => echo(client, case.message(), |client, message| async move {
                    Ok(client.$method(context::current(), message).await?)
                }),)*
            }
        }
    };
}

for_shapes!(service);

use service::{Width, WidthClient};

pub(crate) fn start() -> Outcome<String> {
    let listener = UnixListener::bind(socket_path())?;
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(socket));
        }
    });
    Ok(socket_path())
}

pub(crate) async fn serve_parent() -> Outcome<()> {
    let own = |standard: BorrowedFd<'_>| standard.try_clone_to_owned();
    let input = pipe::Receiver::from_owned_fd(own(std::io::stdin().as_fd())?)?;
    let output = pipe::Sender::from_owned_fd(own(std::io::stdout().as_fd())?)?;
    Ok(tokio::spawn(serve(join(input, output))).await?)
}

async fn serve(io: impl AsyncRead + AsyncWrite + Send + 'static) {
    let channel = BaseChannel::with_defaults(serde_transport::new(framed(io), Bincode::default()));
    let answers = channel.execute(().serve());
    answers
        .for_each(|answer| async { drop(tokio::spawn(answer)) })
        .await;
}

fn client(io: impl AsyncRead + AsyncWrite + Send + 'static) -> WidthClient {
    let transport = serde_transport::new(framed(io), Bincode::default());
    WidthClient::new(client::Config::default(), transport).spawn()
}

fn framed<T: AsyncRead + AsyncWrite>(io: T) -> Framed<T, LengthDelimitedCodec> {
    LengthDelimitedCodec::builder()
        .max_frame_length(usize::MAX)
        .new_framed(io)
}

pub(crate) async fn prepare(case: &Case, path: &str) -> Outcome<Caller> {
    let case = *case;
    Ok(match case.call {
        Call::Connect => caller(path.to_owned(), move |path| async move {
            unary(&case, client(UnixStream::connect(path).await?))().await
        }),
        _ => unary(&case, client(UnixStream::connect(path).await?)),
    })
}

/// Starts a child process with `command`, and returns its caller.
pub(crate) fn prepare_child(case: &Case, command: Command) -> Outcome<Caller> {
    let mut command = tokio::process::Command::from(command);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn()?;
    let (output, input) = child
        .stdout
        .take()
        .zip(child.stdin.take())
        .ok_or("no pipes")?;
    let call = unary(case, client(join(output, input)));
    Ok(Arc::new(move || {
        let _ = &child;
        call()
    }))
}
