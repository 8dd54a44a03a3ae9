//! Runs the conformance list on every provider and prints the table of results (visible with
//! `--nocapture`). `OUTLIVE_CASE=name` runs only the cases whose names contain `name`.
//! `OUTLIVE_PROVIDER=verbs` runs only that provider.
//!
//! Run it with: `cargo test -p outlive-fabric --test conformance -- --nocapture`

mod broken;
mod keeping;
mod local;
mod sim;
mod tcp;
mod teeth;
mod verbs;

use std::collections::BTreeSet;

use keeping::Keeping;
use outlive_fabric::conformance::{Provider, cases, run};

/// The providers, each with the cases that it cannot show. A new entry needs a valid reason.
fn providers() -> Vec<Provider> {
    let mut providers = vec![
        Provider::of::<sim::Sim>("sim").unable(&sim::UNABLE),
        Provider::of::<sim::InRealTime>("sim, clock").unable(&sim::UNABLE),
        Provider::of::<tcp::Plain>("tcp"),
        Provider::of::<tcp::Encrypted>("tcp + TLS"),
        Provider::of::<Keeping<tcp::Plain>>("tcp, keeps"),
        Provider::of::<Keeping<tcp::Encrypted>>("TLS, keeps"),
        Provider::of::<local::Local>("shared").unable(&local::UNABLE),
    ];
    match verbs::address() {
        Some(_) => providers.extend([
            Provider::of::<verbs::Verbs>("verbs").unable(&verbs::UNABLE),
            Provider::of::<Keeping<verbs::Verbs>>("verbs, keeps").unable(&verbs::UNABLE),
            Provider::of::<verbs::Verbs<true>>("cached").unable(verbs::UNABLE_WITH_CACHE),
            Provider::of::<Keeping<verbs::Verbs<true>>>("cached, keeps").unable(verbs::UNABLE_WITH_CACHE),
        ]),
        None => println!(
            "verbs: not run; {} names the address of this host's RDMA adapter, and `cargo xtask vm` has one",
            verbs::ADDRESS
        ),
    }
    if let Ok(only) = std::env::var("OUTLIVE_PROVIDER") {
        providers.retain(|provider| provider.name() == only);
    }
    providers
}

#[test]
fn every_provider_passes_the_same_list() {
    let filter = std::env::var("OUTLIVE_CASE").unwrap_or_default();
    let report = run(&providers(), &filter);
    println!("{report}");
    assert!(report.cases() > 0, "no case is called {filter:?}");
    assert_eq!(report.failures(), Vec::<String>::new());
}

#[test]
fn a_name_is_one_case() {
    let cases = cases::<sim::Sim>();
    let names: BTreeSet<_> = cases.iter().map(|case| case.name).collect();
    assert_eq!(names.len(), cases.len());
}
