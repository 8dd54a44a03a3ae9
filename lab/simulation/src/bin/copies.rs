//! As `outlive-simulation`, for power cuts while the copies of a region change.

outlive_simulation::main_of!(outlive_simulation::world::CopyChanges);
