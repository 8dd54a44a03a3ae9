//! What exists only for scripts that were written for earlier releases.

use std::io::{self, IsTerminal};

use crate::confirm::destroying;
use crate::failure::Failure;
use crate::output::Output;

/// For commands that scripts of earlier releases run without `--yes`. Asks only if no stream is
/// redirected from the terminal, and warns otherwise. `way_out` says how to keep the data.
pub(crate) fn ask_or_warn(what: &str, way_out: &str, output: Output) -> Result<(), Failure> {
    if io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal() {
        output.note(way_out);
        return destroying(what, false);
    }
    output.warn(what);
    Ok(())
}
