//! Takes a server's request for an outline past the layers of its router.
//!
//! The request is a refusal, which a layer could rewrite, answer with a fallback, or retry without
//! the claim. The router therefore cancels the call within its layers, and returns the refusal itself.

use tokio::sync::mpsc;

use crate::{
    call::{BoxFuture, Request, Response},
    message::{Result, agreement::Declared},
};

type Answer<'a> = BoxFuture<'a, Result<Response>>;

/// Passes a request to the layers, and waits for their answer or for a question from below them.
#[cold]
pub(super) fn above_layers<'a>(
    mut request: Request,
    call: impl FnOnce(Request) -> Answer<'a>,
) -> Answer<'a> {
    let (sender, mut questions) = mpsc::channel(1);
    request.state.rare_mut().schema.questions = Some(sender);
    let check = request.attempt.executions.watch();
    let mut answer = call(request);
    Box::pin(async move {
        let question = tokio::select! {
            biased;
            answer = &mut answer => return answer,
            Some(question) = questions.recv() => check(question),
        };
        if !question.was_accepted() {
            return Err(question);
        }
        // A handler may have seen the call, so the layers decide about it.
        drop(questions);
        answer.await
    })
}

/// Passes a request to its service, and keeps a question from the layers while the router handles it.
#[cold]
pub(super) fn below_layers<'a>(
    request: Request,
    call: impl FnOnce(Request) -> Answer<'a>,
) -> Answer<'a> {
    let Some(sender) = request
        .state
        .rare()
        .and_then(|rare| rare.schema.questions.clone())
    else {
        return call(request);
    };
    let answer = call(request);
    Box::pin(async move {
        let answer = answer.await;
        if let Err(status) = &answer
            && Declared::wanted(status).is_some()
            && sender.try_send(status.clone()).is_ok()
        {
            // A layer may have moved this future to another task, where it must end too.
            sender.closed().await;
        }
        answer
    })
}
