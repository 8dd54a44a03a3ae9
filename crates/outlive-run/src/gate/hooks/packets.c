// The two tests in the gate's rules that nftables cannot make by itself.

enum { FIN = 1, SYN = 2, RST = 4 };

struct segment {
    u32 ports, sequence, acknowledged;
    u8 offset, flags;
};

// Positions in the stream of a connection that has much to send.
struct stream {
    // What the program has sent before this position follows only committed changes.
    u64 safe;
    // That holds for this position once so many changes are committed.
    u64 next, next_needs;
    // The number of its last packet in the queue.
    u64 queued;
};
// By the cookies of their sockets.
MAP(streams, LRU_HASH, u64, struct stream, 4096, 0);

// The ports of connections whose last segment has had to wait.
MAP(closed, LRU_HASH, u32, u8, 4096, 0);

// Returns the length of the segment's data, or -1 if the packet is not known to be TCP.
static __always_inline int read_segment(struct __sk_buff *packet, struct segment *segment) {
    u8 ip[10];
    if (bpf_skb_load_bytes(packet, 0, ip, sizeof ip)) return -1;
    bool is_v4 = ip[0] >> 4 == 4;
    u32 start = is_v4 ? (ip[0] & 15) * 4 : 40;
    if ((is_v4 ? ip[9] : ip[6]) != IPPROTO_TCP) return -1;
    if (bpf_skb_load_bytes(packet, start, segment, sizeof *segment)) return -1;
    return packet->len - start - (segment->offset >> 4) * 4;
}

// Returns the stream of a segment with data, if it has one, and the position of the segment's end.
static __always_inline struct stream *advance(volatile struct words *gate, struct __sk_buff *packet, u32 end,
                                              u64 *sent) {
    struct bpf_sock *socket = packet->sk;
    struct tcp_sock *tcp = socket ? bpf_skc_to_tcp_sock(socket) : 0;
    if (!tcp) return 0;
    *sent = tcp->bytes_acked + (s32)(end - tcp->snd_una);
    u64 written = tcp->bytes_acked + (tcp->write_seq - tcp->snd_una);
    u64 cookie = bpf_get_socket_cookie(packet);
    struct stream *stream = bpf_map_lookup_elem(&streams, &cookie);
    if (!stream && written > *sent) {
        bpf_map_update_elem(&streams, &cookie, &(struct stream){.queued = gate->queued}, BPF_NOEXIST);
        stream = bpf_map_lookup_elem(&streams, &cookie);
    }
    if (stream && stream->next_needs <= gate->committed) {
        *stream = (struct stream){stream->next, written, gate->changes, stream->queued};
        // Otherwise only a packet that waits would cause that commit.
        if (written > *sent) request_commit(0);
    }
    return stream;
}

// Whether a packet of the service may skip the queue. It must confirm no uncommitted change, and
// overtake no packet of its connection. A download has megabytes in its socket, which the program
// has sent before its latest changes, so those packets need not wait for the writes beside them.
SEC("socket")
int may_pass(struct __sk_buff *packet) {
    volatile struct words *gate = words();
    if (!gate) return false;
    struct segment segment = {};
    int length = read_segment(packet, &segment);
    u8 flags = length < 0 ? 0 : segment.flags;
    bool is_safe = gate->committed == gate->changes, is_in_order = gate->queued == gate->released;
    struct stream *stream = 0;
    if (!(is_safe && is_in_order) && length > 0 && !(flags & SYN)) {
        u64 sent;
        stream = advance(gate, packet, bpf_ntohl(segment.sequence) + length + (flags & FIN), &sent);
        if (stream) {
            is_safe |= sent <= stream->safe;
            is_in_order = stream->queued <= gate->released;
        }
    }
    is_safe &= bpf_ktime_get_boot_ns() < gate->open_until;
    // A reset would discard even the replies that are just being released.
    if (is_safe && is_in_order && !(flags & RST)) {
        count(&gate->passed);
        return true;
    }
    if (!is_safe) count(&gate->unsafe_packets);
    u64 number = count(&gate->queued);
    if (stream) stream->queued = number;
    if (flags & (FIN | RST)) bpf_map_update_elem(&closed, &segment.ports, &(u8){1}, BPF_ANY);
    return false;
}

// Whether a packet belongs to such a connection. The kernel answers for a socket that is gone, and
// then knows no sender.
SEC("socket")
int is_of_closed(struct __sk_buff *packet) {
    struct segment segment = {};
    return read_segment(packet, &segment) >= 0 && bpf_map_lookup_elem(&closed, &segment.ports);
}
