//! The routes of a session's open connections, which a member reports to the manager.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use outlive_fabric::{Carrier, Route, RouteWatch};
use outlive_proto::v1;

use crate::locks::lock;

/// The connections that one [`Transport`](crate::connecting::Transport) has made to copies of
/// regions.
#[derive(Debug, Default)]
pub(crate) struct Routes(Mutex<Vec<Connection>>);

#[derive(Debug)]
struct Connection {
    region: String,
    /// The unit's data address.
    unit: String,
    route: RouteWatch,
}

impl Routes {
    /// Records a new connection, unless it leads to a witness, which gets no data. Forgets those
    /// that have ended, which bounds the list.
    pub(crate) fn add(&self, grant: &v1::Opened, route: RouteWatch) {
        if grant.role() != v1::MemberRole::Witness
            && let Some(region) = &grant.region
        {
            let mut all = lock(&self.0);
            all.retain(|it| it.route.is_open());
            all.push(Connection {
                region: region.name.clone(),
                unit: grant.data_address.clone(),
                route,
            });
        }
    }

    /// The distinct routes to a region.
    pub(crate) fn of(&self, region: &str) -> Vec<v1::MemberTransport> {
        let all = lock(&self.0);
        let its = all.iter().filter(|it| it.region == region);
        distinct(its.filter_map(|it| Some((it.route.now()?, it.unit.as_str()))))
    }
}

/// Names the units only if the routes differ, so that the usual report grows by a few bytes.
fn distinct<'a>(routes: impl IntoIterator<Item = (Route, &'a str)>) -> Vec<v1::MemberTransport> {
    let mut units = BTreeMap::<Route, BTreeSet<&str>>::new();
    for (route, unit) in routes {
        units.entry(route).or_default().insert(unit);
    }
    let differ = units.len() > 1;
    let transports = units.into_iter().map(|(route, units)| v1::MemberTransport {
        kind: i32::from(match route.carrier {
            Carrier::Rdma => v1::TransportKind::Rdma,
            Carrier::SharedMemory => v1::TransportKind::SharedMemory,
            Carrier::Tcp => v1::TransportKind::Tcp,
        }),
        fallback: route.fallback.unwrap_or_default(),
        units: units.into_iter().filter(|_| differ).map(str::to_owned).collect(),
    });
    transports.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_named_only_if_their_routes_differ() {
        let rdma = || Route {
            carrier: Carrier::Rdma,
            fallback: None,
        };
        let tcp = Route {
            carrier: Carrier::Tcp,
            fallback: Some("no route".to_owned()),
        };
        let alike = distinct([(rdma(), "a:1"), (rdma(), "b:1")]);
        assert_eq!((alike.len(), alike[0].units.len()), (1, 0));

        let mixed = distinct([(tcp, "b:1"), (rdma(), "a:1"), (rdma(), "a:1")]);
        let said = mixed
            .iter()
            .map(|it| format!("{:?} {} {}", it.kind(), it.units.join("+"), it.fallback));
        assert_eq!(said.collect::<Vec<_>>(), ["Rdma a:1 ", "Tcp b:1 no route"]);
    }
}
