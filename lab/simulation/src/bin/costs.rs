//! As `outlive-simulation`, for the round trips and the traffic between three hosts.

outlive_simulation::main_of!(outlive_simulation::world::Costs);
