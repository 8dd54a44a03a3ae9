//! Runs campaigns of the simulated whole system. See `--help` for usage, and
//! `docs/internals/testing.md` for what they prove.

outlive_simulation::main_of!(outlive_simulation::world::World::OneUnit);
