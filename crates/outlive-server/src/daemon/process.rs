//! Limits for a process that holds keys and serves many clients.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Disables core files, which would contain the keys, and raises the limit on open files to the
/// maximum.
pub fn prepare() {
    limit(Resource::Core, Some(0));
    allow_open_files();
}

/// Raises the limit on open files to the maximum, and returns the limit, if there is one.
#[doc(hidden)]
pub fn allow_open_files() -> Option<u64> {
    limit(Resource::Nofile, getrlimit(Resource::Nofile).maximum);
    getrlimit(Resource::Nofile).current
}

/// Sets a limit. If the system refuses, for example because a service manager sets limits itself,
/// the old limit stays.
fn limit(resource: Resource, current: Option<u64>) {
    let maximum = getrlimit(resource).maximum;
    if let Err(error) = setrlimit(resource, Rlimit { current, maximum }) {
        tracing::warn!(?resource, %error, "a limit of this process cannot be set");
    }
}
