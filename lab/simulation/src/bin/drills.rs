//! As `outlive-simulation`, for failure drills with a pair, a heap and a stored backup.

outlive_simulation::main_of!(outlive_simulation::world::Drills);
