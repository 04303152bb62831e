//! The results of the commands below `node`, as text or as one JSON value.

use std::cell::RefCell;

use serde_json::{Value, json};

/// Same as `println!`, except within [`as_json`].
macro_rules! say { ($($words:tt)*) => { $crate::output::print(&format!($($words)*), None) }; }
pub(crate) use say;

tokio::task_local! {
    static COLLECTED: RefCell<(String, Option<Value>)>;
}

/// Prints a result. Within [`as_json`], `json` takes the place of the text.
pub(crate) fn print(text: &str, json: Option<Value>) {
    let collected = COLLECTED.try_with(|it| {
        let (lines, value) = &mut *it.borrow_mut();
        lines.extend([text, "\n"]);
        *value = json;
    });
    if collected.is_err() {
        println!("{text}");
    }
}

/// Runs a command, and returns its result instead of printing it.
pub(crate) async fn as_json<E>(command: impl Future<Output = Result<(), E>>) -> Result<Value, E> {
    let collect = async { command.await.map(|()| COLLECTED.with(RefCell::take)) };
    let (text, json) = COLLECTED.scope(RefCell::default(), collect).await?;
    Ok(json.unwrap_or_else(|| json!({ "result": text.trim_end() })))
}
