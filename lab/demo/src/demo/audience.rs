//! `--watch`: shows a demo in the console of its server.

use std::ffi::OsString;
use std::path::Path;

use outlive::{Context, Session};

use super::teller::Teller;
use crate::Failure;

/// Whether a browser watches the demo.
#[derive(Clone, Copy, Debug)]
pub struct Audience {
    /// Opens a link, and returns whether a browser was started. `None` if nobody watches.
    pub browser: Option<fn(&str) -> bool>,
}

impl Audience {
    /// Further arguments for the demo's manager.
    pub(super) fn arguments(self) -> impl Iterator<Item = OsString> {
        self.browser.map(|_| "--console=127.0.0.1:0".into()).into_iter()
    }

    /// Prints the console's address, and opens it if there is a browser.
    pub(super) fn invite(self, context: &Path, teller: &Teller) -> Result<(), Failure> {
        if let Some(open) = self.browser
            && let Some((url, _)) = Session::connect(&Context::load(context)?)?.console_link()?
        {
            let verb = if open(&url) { "opening" } else { "open" };
            teller.say(&format!("{verb} {url} in a browser; Ctrl-C ends the demo"));
        }
        Ok(())
    }
}
