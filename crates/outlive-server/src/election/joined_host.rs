//! One host of a site whose list of hosts changes: it joins, follows the list, and stands for
//! election for as long as the list names it.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::Duration;

use outlive_layout::UnitId;
use outlive_layout::bugs::is_made;
use outlive_manager::{HostLinks, Manager};
use outlive_proto::ControlError;
use outlive_proto::v1::{AddHostRequest, Host, HostList};
use tokio::time::{sleep, timeout};

use super::candidates::{Candidates, Obstacle};
use super::roles::{Roles, alternate};
use super::wait_log::WaitLog;
use crate::ServerError;

/// Pause between two exchanges of lists with the other hosts, and between attempts to save one.
pub(crate) const PAUSE: Duration = Duration::from_secs(2);

/// A host, and what it knows of the others.
#[derive(Debug)]
pub struct JoinedHost {
    /// Its addresses.
    pub own: Host,
    /// The id of its unit.
    pub unit: UnitId,
    /// Its copy of the list, and its way to the others.
    pub links: HostLinks,
}

impl JoinedHost {
    /// The site's hosts, as long as this is one of them.
    #[must_use]
    pub fn list_with_own(&self) -> Option<HostList> {
        Some(self.links.known.list()).filter(|list| list.has_host_at(&self.own))
    }

    /// Has the site add this host, whose unit listens. `call` sends the request to the active one
    /// of the given managers.
    ///
    /// # Errors
    /// The error of `call`. A repeated join continues where this one has stopped.
    pub async fn join<E>(
        &self,
        call: impl AsyncFnOnce(Vec<String>, AddHostRequest) -> Result<HostList, E>,
    ) -> Result<(), E> {
        let request = AddHostRequest {
            host: Some(self.own.clone()),
            unit: self.unit.to_vec(),
        };
        // The site may have changed since an earlier attempt.
        self.links.exchange_with_all(None).await;
        let list = call(self.links.known.list().managers(), request).await?;
        self.links.known.offer(list);
        Ok(())
    }

    /// Passes the list on. Calls `save` for each new one, and regularly in between.
    pub async fn follow(&self, mut save: impl FnMut()) -> ! {
        let exchange = async {
            loop {
                self.links.exchange_with_all(None).await;
                sleep(PAUSE).await;
            }
        };
        let save = async {
            loop {
                let hosts = self.links.known.list().hosts;
                save();
                let _ = timeout(PAUSE, self.links.known.changed(&hosts)).await;
            }
        };
        tokio::select! {
            never = exchange => never,
            never = save => never,
        }
    }

    /// Runs the host's manager until the process ends, or the site has removed the host.
    ///
    /// # Errors
    /// Those of `roles`.
    pub fn manage<E: From<ServerError>>(&self, roles: &impl Roles<E>) -> Result<(), E> {
        alternate(roles, &self.links.known, |list| list.has_host_at(&self.own))
    }

    /// Attaches to a `vacant` unit that knows the site. The manager keeps the list up to date until
    /// the runtime ends.
    ///
    /// # Errors
    /// As for [`Candidates::attach`], which also describes `attach_to`.
    pub async fn attach(
        &self,
        list: &HostList,
        vacant: HashMap<String, u64>,
        attach_to: impl AsyncFn(&str, Option<u64>) -> Result<Manager, Obstacle>,
    ) -> Result<Manager, ServerError> {
        let mut candidates = Candidates::new(list.units());
        (candidates.vacant, candidates.are_added) = (Some(vacant), false);
        let blank = RefCell::default();
        let attach_to_site = async |address: &str, succeeds| {
            let manager = attach_to(address, succeeds).await?;
            match self.find_site(&manager, address, list, &blank).await {
                Ok(()) => Ok(manager),
                Err(why) => {
                    manager.resign().await;
                    Err(Obstacle::Unreachable(why))
                }
            }
        };
        let manager = candidates.attach(WaitLog::default(), attach_to_site).await?;
        tokio::spawn(manager.keep_hosts());
        Ok(manager)
    }

    /// For the active manager: returns when the site has removed this host, or when `replaced`
    /// does. That begins again with each new list.
    ///
    /// # Errors
    /// The error of `replaced`.
    pub async fn lead<E>(&self, replaced: impl AsyncFn(&HostList) -> Result<(), E>) -> Result<(), E> {
        while let Some(list) = self.list_with_own() {
            tokio::select! {
                outcome = replaced(&list) => return outcome,
                () = self.links.known.changed(&list.hosts) => {}
            }
        }
        Ok(())
    }

    /// Makes sure that a manager which has attached to the unit at `address` knows the site. With a
    /// new medium it would serve an empty site beside the real one, so it founds one only if every
    /// unit is `blank`.
    async fn find_site(
        &self,
        manager: &Manager,
        address: &str,
        list: &HostList,
        blank: &RefCell<HashMap<String, UnitId>>,
    ) -> Result<(), String> {
        let Self { own, unit, .. } = self;
        let said = |error: ControlError| error.message;
        let is_careful = list.hosts.len() == 1 || !is_made("new-medium-serves");
        let Some(id) = manager.unlisted_unit().filter(|_| is_careful) else {
            return match list.hosts.len() {
                1 => manager.describe_host(*unit, own).await.map_err(said),
                _ => Ok(()),
            };
        };
        blank.borrow_mut().insert(address.to_owned(), id);
        let hosts = list.hosts.iter();
        let hosts = hosts.map(|host| Some((*blank.borrow().get(&host.unit)?, host.clone())));
        let hosts = hosts.collect::<Option<Vec<_>>>();
        let hosts = hosts.ok_or("its medium is new, and does not know the site")?;
        manager.found_site(&hosts).await.map_err(said)
    }
}
