//! Tests of the real command: its processes, files and output.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

#[path = "../support/mod.rs"]
mod support;
#[path = "../wire/mod.rs"]
mod wire;

mod access;
mod audit;
mod backup;
mod bench;
mod chaos;
mod clean_up;
mod completions;
mod context_files;
mod copies;
mod copy;
mod crowds;
mod damaged_heap;
mod damaged_mirrors;
mod data_port;
mod data_tls;
mod demo;
mod detach;
mod doctor;
mod etcd;
mod expiry;
mod failures;
mod first_process;
mod fsck;
mod growing_pairs;
mod growing_units;
mod guides;
mod health;
mod heaps;
mod hosts;
mod joined_hosts;
mod json;
mod killed_primaries;
mod killed_units;
mod last_checkpoint;
mod leaving_units;
mod medium_flips;
mod medium_missing;
mod members;
mod metrics;
mod moved_hosts;
mod namespaces;
mod old_disks;
mod own_certificates;
mod packaging;
mod pair;
mod pair_regions;
mod pods;
mod producers;
mod raw_regions;
mod rdma;
mod recovered_sites;
mod regions;
mod released;
mod restart;
mod run;
mod scrub;
mod service_manager;
mod several_managers;
mod slow_saves;
mod status;
mod store;
mod takeover;
mod three_hosts;
mod trust;
mod two_processes;
mod typed_by_people;
mod waiting;
mod watch;
mod which_medium;
