// Notices stores into mapped files of the directory.

// The inodes that have got a dirty page since they were last written back.
MAP(dirty_files, HASH, u64, u8, 8192, 0);

// The kernel calls it in the fault of the first store into a clean page, before that store. Writing
// the page back makes it read-only again.
SEC("raw_tp/writeback_mark_inode_dirty")
int note_dirty_page(struct bpf_raw_tracepoint_args *call) {
    struct inode *inode = (void *)call->args[0];
    volatile struct words *gate = words();
    if (!gate || BPF_CORE_READ(inode, i_sb, s_dev) != gate->device) return 0;
    u64 number = BPF_CORE_READ(inode, i_ino);
    bool is_listed = bpf_map_lookup_elem(&dirty_files, &number);
    if (!is_listed && bpf_map_update_elem(&dirty_files, &number, &(u8){1}, BPF_ANY)) {
        gate->has_lost_files = true;
    }
    count(&gate->dirtied);
    count(&gate->changes);
    return 0;
}
