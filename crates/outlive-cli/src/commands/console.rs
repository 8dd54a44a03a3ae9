//! `outlive console`: prints a link to the manager's console.

use clap::Args;
use serde_json::json;

use crate::browser;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::views::age_text;

/// Print a link that opens the live page as you
///
/// The server must run with --console. The link logs one browser in with the identity of the
/// context file, and the page shows what that identity may see.
#[derive(Debug, Args)]
pub(crate) struct ConsoleCommand {
    /// Also start a browser with the link ($BROWSER, or the desktop's)
    #[arg(long)]
    open: bool,
}

impl ConsoleCommand {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let Some((url, valid)) = invocation.session()?.console_link()? else {
            let message =
                "this server has no console: start `outlive serve` or `outlive manager` with --console";
            return Err(Failure::new(Exit::Failure, message));
        };
        // The link goes to a terminal, and to another program as an argument.
        let is_web = url.starts_with("http://") || url.starts_with("https://");
        if !is_web || !url.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Failure::new(Exit::Failure, "the manager's answer is no link"));
        }
        let value = json!({"url": url, "valid_ms": valid.map(|valid| valid.as_millis())});
        invocation.output.result(&value, || match valid {
            Some(valid) => format!(
                "{url}\nthis link logs one browser in as you, within {}",
                age_text(valid)
            ),
            None => url.clone(),
        })?;
        if self.open && !browser::open(&url) {
            return Err(Failure::new(
                Exit::Failure,
                "cannot start a browser: open the link yourself, or name a program in $BROWSER",
            ));
        }
        Ok(())
    }
}
