//! The host as a [member](outlive::membership) of its service.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use outlive::Session;
use outlive::membership::{Member, MemberOrders, Profile, Reporter, Standing};
use outlive_directory::Instructions;

use super::orders::{Order, Orders, Told};
use crate::supervisor::error::SupervisorError;
use crate::supervisor::state::State;
use crate::supervisor::threads::spawn;

struct Host {
    state: Arc<State>,
    orders: Sender<Told>,
    instructions: Arc<Instructions>,
}

/// Starts reporting. Returns the orders of the operator and of the manager together.
pub(in crate::supervisor) fn join(
    session: &Session,
    profile: Profile,
    state: &Arc<State>,
    instructions: &Arc<Instructions>,
    from_operator: Receiver<Order>,
) -> Result<(Reporter, Orders), SupervisorError> {
    let (orders, all) = channel();
    let (operators, directory) = (orders.clone(), Arc::clone(instructions));
    spawn("run-orders", move || {
        for order in from_operator {
            pass_on(order.into(), &operators, &directory);
        }
    })?;
    let host = Host {
        state: Arc::clone(state),
        orders,
        instructions: Arc::clone(instructions),
    };
    let reporter = Reporter::start(session, profile, &state.membership, host);
    Ok((reporter.map_err(SupervisorError::Thread)?, Orders::new(all)))
}

impl Member for Host {
    fn standing(&mut self, _is_last: bool) -> Option<Standing> {
        self.state.standing()
    }

    fn obey(&mut self, orders: &MemberOrders) {
        if orders.stop {
            pass_on(Told::StopEverywhere, &self.orders, &self.instructions);
        } else if orders.switchover {
            pass_on(Told::HandOver, &self.orders, &self.instructions);
        }
        if let Err(error) = self.instructions.keep_pause_count(orders.pause_count()) {
            tracing::warn!(%error, "this host will not know of the pause after a restart");
        }
    }
}

fn pass_on(told: Told, supervisor: &Sender<Told>, directory: &Instructions) {
    // The supervisor may have ended.
    let _ = supervisor.send(told);
    if told != Told::HandOver {
        directory.stop();
    }
}
