//! Tests of directories that are kept in a region, against a unit in memory.

mod a_program_works_in_the_mount;
mod databases_lose_nothing;
mod directories_are_not_deleted_by_mistake;
mod fenced_owners_fail;
mod followers_fetch_what_differs;
mod followers_have_every_state;
mod ordinary_users_keep_directories;
mod random_programs;
mod support;
mod the_kernel_caches;
mod the_mount_is_like_a_disk;
mod the_mount_is_like_ext4;
mod the_region_is_full;
mod the_unit_is_unreachable;
mod what_an_owner_accepts_fits_everywhere;
