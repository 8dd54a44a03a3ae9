//! The options for a command in a pod of Kubernetes: `--health` and `--kubernetes-service`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::Args;
use outlive_server::ServerError;
use outlive_server::daemon::kubernetes::Service;
use outlive_server::daemon::probes;

use crate::failure::Failure;
use crate::listening::listening_address;
use crate::output::Output;

/// Where the kubelet puts the files of the pod's service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Where probes are answered.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Probes {
    /// Answer http://ADDR/live, and /ready and /primary with 200 or with 503 and the reason;
    /// unencrypted and without authentication
    #[arg(long, value_name = "ADDR", value_parser = listening_address)]
    health: Option<SocketAddr>,
}

impl Probes {
    pub(crate) fn are_wanted(self) -> bool {
        self.health.is_some()
    }

    /// Call it before anything that may wait.
    pub(crate) fn serve(self, output: Output) -> Result<(), ServerError> {
        let Some(asked) = self.health else {
            return Ok(());
        };
        let bound = probes::serve(asked)?;
        if asked.port() == 0 {
            output.note(&format!("health at http://{bound}/ready"));
        }
        Ok(())
    }
}

/// The Service that follows the owner.
#[derive(Debug, Args)]
pub(crate) struct ServiceArguments {
    /// Whenever this pod becomes the owner, write its address ($POD_IP, else the advertised one)
    /// into the EndpointSlice of this name, for a Service without selector
    #[arg(long, value_name = "NAME")]
    kubernetes_service: Option<String>,
    /// Folder with the service account's token, ca.crt and namespace
    #[arg(long, hide = true, value_name = "DIR", default_value = ACCOUNT)]
    kubernetes_account: PathBuf,
}

impl ServiceArguments {
    /// Checks the pod's environment. `advertised` is the member's `HOST:PORT`, if it has one.
    pub(crate) fn service(&self, advertised: Option<&str>) -> Result<Option<Service>, Failure> {
        let Some(name) = &self.kubernetes_service else {
            return Ok(None);
        };
        let pod_ip = std::env::var("POD_IP").ok().filter(|text| !text.is_empty());
        let service = address(pod_ip.as_deref(), advertised)
            .and_then(|address| Service::new(name, address, &self.kubernetes_account));
        service
            .map(Some)
            .map_err(|why| Failure::usage(format!("--kubernetes-service cannot be used: {why}")))
    }
}

fn address(pod_ip: Option<&str>, advertised: Option<&str>) -> Result<IpAddr, String> {
    let found = match (pod_ip, advertised) {
        (Some(text), _) => text
            .parse()
            .map_err(|_| format!("POD_IP is {text:?}, which is no IP address")),
        (None, Some(text)) => listening_address(text)
            .map(|address| address.ip())
            .map_err(|_| format!("{text} leads to no IP address")),
        (None, None) => Err("this pod's address is not known".to_owned()),
    };
    let checked = found.and_then(|ip: IpAddr| match ip.is_loopback() || ip.is_unspecified() {
        true => Err(format!("other pods cannot reach {ip}")),
        false => Ok(ip),
    });
    checked.map_err(|why| format!("{why}: set POD_IP from the pod's `status.podIP`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_is_the_pods_or_else_the_advertised_one() {
        let found = |pod_ip, advertised| address(pod_ip, advertised).map(|ip| ip.to_string());
        assert_eq!(found(Some("fd00::1"), Some("192.0.2.2:1")).unwrap(), "fd00::1");
        assert_eq!(found(None, Some("192.0.2.2:1")).unwrap(), "192.0.2.2");
        for (pod_ip, advertised) in [
            (None, None),
            (Some("$(POD_IP)"), Some("192.0.2.2:1")),
            (None, Some("0.0.0.0:1")),
            (None, Some("127.0.0.1:1")),
            (None, Some("a label")),
        ] {
            assert!(found(pod_ip, advertised).unwrap_err().contains("status.podIP"));
        }
    }
}
