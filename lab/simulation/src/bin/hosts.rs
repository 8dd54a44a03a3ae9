//! As `outlive-simulation`, for faults of whole hosts, with a verdict on time.

outlive_simulation::main_of!(outlive_simulation::world::Hosts);
