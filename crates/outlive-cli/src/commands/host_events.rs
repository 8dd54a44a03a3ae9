//! What `outlive serve` prints as a host of a site.

use std::io::{IsTerminal, stdout};

use outlive_identity::date;
use outlive_media::MediaSpec;
use outlive_server::daemon::host::{Event, Serving};
use outlive_server::daemon::unit::Ready;
use serde_json::json;

use super::control::{add_contacts, contacts_text};
use crate::failure::Failure;
use crate::output::Output;

pub(super) fn print(event: &Event<'_>, media: &MediaSpec, output: Output) -> Result<(), Failure> {
    match event {
        Event::Warning(warning) => {
            output.warn(warning);
            Ok(())
        }
        Event::Serving(serving) if serving.is_first => print_ready(serving, media, output),
        Event::Serving(serving) => {
            let (event, text) = match serving.is_active {
                true => ("active", "this host's manager is active"),
                false => ("standing_by", "this host's manager stands by"),
            };
            output.result(&json!({"event": event, "managers": serving.managers}), || {
                text.to_owned()
            })
        }
        Event::Voting(Ready {
            admin,
            data,
            incarnation,
        }) => {
            let event = json!({
                "event": "ready",
                "witness": true,
                "admin": admin.to_string(),
                "data": data.to_string(),
                "media": media.to_string(),
                "incarnation": incarnation,
            });
            output.result(&event, || {
                format!(
                    "ready: a witness, admin {admin}, data {data}, medium {media}, incarnation {incarnation}"
                )
            })
        }
        Event::Removed => output.result(&json!({"event": "removed"}), || {
            "this host was removed from its site, and has ended".to_owned()
        }),
    }
}

fn print_ready(serving: &Serving<'_>, media: &MediaSpec, output: Output) -> Result<(), Failure> {
    let Serving {
        control,
        admin,
        data,
        incarnation,
        managers,
        contacts,
        tokens,
        ..
    } = serving;
    let mut event = json!({
        "event": "ready",
        "control": control,
        "admin": admin,
        "data": data.to_string(),
        "media": media.to_string(),
        "incarnation": incarnation,
        "active": serving.is_active,
        "managers": managers,
        "awaits_second_host": serving.awaits_second_host,
        "token_files": tokens.iter().map(|(file, _)| file).collect::<Vec<_>>(),
    });
    add_contacts(&mut event, contacts);
    output.result(&event, || {
        format!(
            "ready: control {control}, data {data}, medium {media}, incarnation {incarnation}, {}; the site's hosts: {}{}",
            contacts_text(contacts),
            managers.join(", "),
            how_to_join(serving)
        )
    })
}

/// Shows the tokens themselves only on a terminal, so that they do not end up in a log.
fn how_to_join(serving: &Serving<'_>) -> String {
    let Some((_, first)) = serving.tokens.first() else {
        return String::new();
    };
    let is_terminal = stdout().is_terminal();
    let mut text = format!(
        "\nto add two hosts until {}, {}run one of these on each:",
        date(first.expires()),
        if is_terminal {
            ""
        } else {
            "copy a token's file and "
        }
    );
    for (file, token) in serving.tokens {
        let token = match is_terminal {
            true => token.text().to_string(),
            false => file.display().to_string(),
        };
        text.push_str(&format!("\n  outlive serve --join {token}"));
    }
    if serving.awaits_second_host {
        text.push_str(
            "\nthis site is new, and gets no region until a second host has joined, or you restart it with --new-site; \
             a host that belonged to a site before needs --join instead",
        );
    }
    text + "\n`outlive host invite` makes further tokens, and `outlive access invite NAME` those for clients"
}
