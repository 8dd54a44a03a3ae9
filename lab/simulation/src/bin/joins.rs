//! As `outlive-simulation`, for hosts that join and leave a site.

outlive_simulation::main_of!(outlive_simulation::world::Joins);
