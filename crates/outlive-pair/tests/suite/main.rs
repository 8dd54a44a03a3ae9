//! Tests of the running member with a real unit and manager.

mod a_slow_disk;
mod among_clients;
mod answered_while_saving;
mod box_office;
mod crash_loop;
mod deep_stacks;
mod fenced;
mod generated_histories;
mod generated_values;
mod keys_timers_events;
mod large_handovers;
mod loading;
mod medium_missing;
mod order_book;
mod restart;
mod role_changes_leak_nothing;
mod roles;
mod sessions;
mod snapshots;
mod stuck_backup;
mod support;
mod suspicion;
mod switchover;
mod takeover;
mod the_medium_fails;
mod typed;
