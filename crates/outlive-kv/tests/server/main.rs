//! The server as its clients see it, on a real pair. Unit and manager run in this process. Each
//! member has its own runtime, so that the test can kill it.

mod as_redis;
mod blocking;
mod clients;
mod effects;
mod following;
mod full;
mod info;
mod leases;
mod long_requests;
mod members;
mod password;
mod protocol;
mod proxy;
mod pubsub;
#[path = "../redis/mod.rs"]
mod redis_server;
mod scripts;
mod series;
mod support;
mod tools;
mod transactions;
mod transfer;
mod wire;
