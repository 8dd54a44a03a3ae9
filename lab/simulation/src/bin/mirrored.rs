//! As `outlive-simulation`, with three units and regions that have copies on two of them.

outlive_simulation::main_of!(outlive_simulation::world::World::Mirrored);
