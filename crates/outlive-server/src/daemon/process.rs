//! Limits for a process that holds keys and serves many clients.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Disables core files, which would contain the keys, and raises the limit on open files to the
/// maximum.
pub fn prepare() {
    limit(Resource::Core, Some(0));
    let most = getrlimit(Resource::Nofile).maximum;
    limit(Resource::Nofile, most);
}

/// Sets a limit. If the system refuses, for example because a service manager sets limits itself,
/// the old limit stays.
fn limit(resource: Resource, current: Option<u64>) {
    let maximum = getrlimit(resource).maximum;
    if let Err(error) = setrlimit(resource, Rlimit { current, maximum }) {
        tracing::warn!(?resource, %error, "a limit of this process cannot be set");
    }
}
