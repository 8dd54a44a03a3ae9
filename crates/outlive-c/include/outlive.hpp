// Outlive's heaps and groups for C++17 and later. outlive.h explains the calls and their rules.
//
// A container in a heap must be a std::pmr one that uses Heap::resource(). Roots and their members
// get it, and pmr containers pass it on to pmr elements. An element of your own type that has a pmr
// member needs an allocator_type, or a member that is constructed with the resource. A commit that
// finds a container with other memory commits nothing, and throws an Error with OUTLIVE_FOUND.
#ifndef OUTLIVE_HPP
#define OUTLIVE_HPP

#include "outlive.h"
#include "outlive_types.hpp"

#include <cstdio>
#include <cstdlib>
#include <exception>
#include <memory>
#include <memory_resource>
#include <new>
#include <stdexcept>
#include <string>
#include <type_traits>
#include <utility>
#include <vector>

namespace outlive {

inline namespace literals {
constexpr size_t operator""_MiB(unsigned long long count) { return count << 20; }
constexpr size_t operator""_GiB(unsigned long long count) { return count << 30; }
} // namespace literals

class Error : public std::runtime_error {
public:
    explicit Error(int code) : std::runtime_error(outlive_error()), code_(code) {}
    // Such as OUTLIVE_FENCED.
    int code() const noexcept { return code_; }

private:
    int code_;
};

inline void throw_if(int code) {
    if (code != 0) throw Error(code);
}

namespace detail {

// For failures where nothing may be thrown.
inline bool report(int code) noexcept {
    if (code != 0) std::fprintf(stderr, "outlive: %s\n", outlive_error());
    return code != 0;
}

struct Close {
    void operator()(outlive_session *session) const noexcept { outlive_session_close(session); }
    void operator()(outlive_group *group) const noexcept { outlive_group_close(group); }
    void operator()(outlive_heap *heap) const noexcept {
        report(std::uncaught_exceptions() ? outlive_heap_abandon(heap) : outlive_heap_close(heap));
    }
};

// Containers point to their resource, and it points to a vtable. So each owner constructs it anew,
// at the same address in the heap's local memory.
class Resource final : public std::pmr::memory_resource {
public:
    explicit Resource(outlive_heap *heap) : heap_(heap) {}

private:
    struct Refused : std::bad_alloc {
        std::runtime_error cause{outlive_error()};
        const char *what() const noexcept override { return cause.what(); }
    };

    void *do_allocate(size_t size, size_t alignment) override {
        if (void *block = outlive_heap_alloc(heap_, size, alignment)) return block;
        throw Refused();
    }
    // The successor continues from the last commit, which is better than committing the damage.
    void do_deallocate(void *block, size_t, size_t) override {
        if (report(outlive_heap_free(heap_, block))) std::abort();
    }
    bool do_is_equal(const memory_resource &other) const noexcept override { return this == &other; }

    outlive_heap *heap_;
};

struct RestoreDefault {
    std::pmr::memory_resource *previous;
    ~RestoreDefault() { std::pmr::set_default_resource(previous); }
};

// A constructor may throw, so one more byte of a root records that it has returned. Types that C
// has, too, do without it.
template <class T>
inline constexpr bool is_plain = (std::is_scalar_v<T> || std::is_aggregate_v<T>) &&
                                 std::is_trivially_copyable_v<T> &&
                                 std::is_nothrow_default_constructible_v<T>;

template <class T> outlive_root root_of(const char *name) {
    const Type &type = type_of<T>();
    return {name, sizeof(T) + !is_plain<T>, {}, "C++", type.name.c_str(), type.form.c_str(),
            type.caveat.c_str(), type.needs_guard ? std::pmr::new_delete_resource() : nullptr,
            type.flaw.c_str(), 0};
}

// The types in the program's calls of root(), which are known before main() begins. The roots'
// names are not, so these types only lead to a warning.
inline auto &root_types() {
    static auto *const types = new std::set<outlive_root (*)(const char *)>;
    return *types;
}

template <class T> struct Asked {
    [[gnu::constructor(101)]] static void note() { root_types().insert(root_of<T>); }
};

} // namespace detail

class Session {
public:
    explicit Session(const char *context = nullptr) {
        outlive_session *session;
        throw_if(outlive_connect(context, &session));
        session_.reset(session);
    }
    outlive_session *get() const noexcept { return session_.get(); }

private:
    std::unique_ptr<outlive_session, detail::Close> session_;
};

// Up to 16 layout numbers, as in {1, 2}.
struct Layouts {
    std::array<uint64_t, 16> numbers{};
    size_t count = 0;

    constexpr Layouts() = default;
    constexpr Layouts(std::initializer_list<uint64_t> all) {
        for (uint64_t number : all) numbers.at(count++) = number;
    }
};

// The name and type of a root; see expect().
struct ExpectedRoot {
    const char *name = nullptr;
    outlive_root (*describe)(const char *) = nullptr;
};

// Declares that the program will call root<T>(name). The name must be valid until the heap is open.
template <class T> constexpr ExpectedRoot expect(const char *name) { return {name, detail::root_of<T>}; }

// Up to 64 roots, as in {expect<Book>("book"), expect<long>("visits")}.
struct ExpectedRoots {
    std::array<ExpectedRoot, 64> all{};

    constexpr ExpectedRoots() = default;
    constexpr ExpectedRoots(std::initializer_list<ExpectedRoot> roots) {
        if (roots.size() > all.size()) throw std::length_error("at most 64 roots can be declared");
        size_t count = 0;
        for (const ExpectedRoot &root : roots) all[count++] = root;
    }
};

// See outlive_heap_options.
struct HeapOptions {
    size_t size = 0;
    uint64_t layout = 0;
    uintptr_t address = 0;
    const char *owner = nullptr;
    uint32_t level = 0, copies = 0, suspect_after_ms = 0, retry_for_ms = 0, finder = 0, flags = 0;
    size_t max_size = 0;
    Layouts migrates_from = {};
    ExpectedRoots roots = {};
};

// Valid while its heap is.
struct Commit {
    outlive_heap *heap;
    uint64_t sequence;

    outlive_receipt wait(int timeout_ms = OUTLIVE_FOREVER) const {
        outlive_receipt receipt;
        throw_if(outlive_heap_wait(heap, sequence, timeout_ms, &receipt));
        return receipt;
    }
};

// Its destructor closes the heap, or abandons it during an exception. It neither commits nor
// destroys the objects in it.
class Heap {
public:
    // Opens the heap, and follows its owner until this process owns it.
    static Heap own(const Session &session, const std::string &name, const HeapOptions &options = {}) {
        Heap heap(session, name, options);
        heap.own_within(OUTLIVE_FOREVER);
        return heap;
    }

    // Opens the heap as a standby. This or own_within() refuses it if a declared root has changed.
    Heap(const Session &session, const std::string &name, const HeapOptions &with = {}) {
        open(with, [&](auto *options, auto *heap) {
            return outlive_heap_open(session.get(), name.c_str(), options, heap);
        });
    }

    // Follows the owner. Returns whether this process owns the heap now. After that, it throws.
    bool own_within(int timeout_ms) {
        int code = outlive_heap_own(get(), timeout_ms);
        if (code == OUTLIVE_OWNED || code == OUTLIVE_UNREACHABLE) return false;
        throw_if(code);
        construct_resource();
        return true;
    }

    // Finds the root, or constructs it from the arguments. During its constructor the heap is the
    // process's default resource, so no other thread may construct a pmr container then.
    template <class T, class... Arguments> T &root(const std::string &name, Arguments &&...arguments) {
        static_assert(!std::is_polymorphic_v<T>, "a successor has its vtables at other addresses");
        static_assert(alignof(T) <= 64, "a root is aligned to 64 bytes");
        if (false) detail::Asked<T>::note(); // Compiling this call registers it.
        constexpr bool is_plain = detail::is_plain<T>;
        outlive_root wanted = detail::root_of<T>(name.c_str());
        if (!is_guarded_) wanted.guarded_resource = wanted.flaw = nullptr;
        void *place;
        bool is_new;
        throw_if(outlive_heap_typed_root(get(), &wanted, &place, &is_new));
        char *is_constructed = static_cast<char *>(place) + sizeof(T);
        if (is_plain ? is_new : !*is_constructed) {
            detail::RestoreDefault restore{std::pmr::set_default_resource(resource())};
            std::pmr::polymorphic_allocator<T>(resource())
                .construct(static_cast<T *>(place), std::forward<Arguments>(arguments)...);
            if (!is_plain) *is_constructed = 1;
        }
        return *std::launder(static_cast<T *>(place));
    }

    // If the heap has a layout of `migrates_from`, calls convert(layout). The next commit or
    // confirm stores the result. An exception ends the heap, which then keeps its old layout.
    template <class Convert> void migrate(Convert &&convert) {
        std::exception_ptr thrown;
        auto attempt = [&](uint64_t layout) -> int {
            try {
                convert(layout);
                for (auto [root, destroy] : std::exchange(taken_, {})) destroy(root);
                return 0;
            } catch (...) {
                thrown = std::current_exception();
                return OUTLIVE_FAILURE;
            }
        };
        auto call = [](void *user, outlive_heap *, uint64_t layout) {
            return (*static_cast<decltype(attempt) *>(user))(layout);
        };
        int code = outlive_heap_migrate(get(), call, &attempt);
        if (thrown) std::rethrow_exception(thrown);
        throw_if(code);
    }

    // In a conversion: finds a root and frees its name. It is destroyed after the conversion.
    template <class T> T &take_root(const std::string &name) {
        outlive_root wanted = detail::root_of<T>(name.c_str());
        void *place;
        throw_if(outlive_heap_take_root(get(), &wanted, &place));
        taken_.emplace_back(place, [](void *root) { std::destroy_at(static_cast<T *>(root)); });
        return *std::launder(static_cast<T *>(place));
    }

    Commit commit() {
        Commit begun{get(), 0};
        throw_if(outlive_heap_commit(get(), &begun.sequence));
        return begun;
    }

    outlive_heap_info status() const {
        outlive_heap_info info;
        throw_if(outlive_heap_status(get(), &info));
        return info;
    }

    void touch(const void *bytes, size_t size) { throw_if(outlive_heap_touch(get(), bytes, size)); }
    void rollback() { throw_if(outlive_heap_rollback(get())); }
    void trim() { throw_if(outlive_heap_trim(get())); }
    void check() { throw_if(outlive_heap_check(get())); }
    void confirm() { throw_if(outlive_heap_confirm(get())); }
    void set_layout(uint64_t layout) { throw_if(outlive_heap_set_layout(get(), layout)); }
    void close() { throw_if(outlive_heap_close(heap_.release())); }
    void abandon() { throw_if(outlive_heap_abandon(heap_.release())); }

    // Only for objects in the heap. The blocks of others leak if the process dies after a commit.
    std::pmr::memory_resource *resource() const noexcept { return resource_; }
    outlive_heap *get() const noexcept { return heap_.get(); }

private:
    friend class HeapGroup;

    Heap() = default;

    template <class Call> void open(const HeapOptions &with, Call call) {
        is_guarded_ = !(with.flags & OUTLIVE_HEAP_NO_GUARD);
        std::vector<outlive_root> roots;
        for (const ExpectedRoot &root : with.roots.all)
            if (root.describe) roots.push_back(root.describe(root.name));
        if (roots.empty())
            for (auto root_of : detail::root_types()) roots.push_back(root_of(nullptr));
        outlive_heap_options options = {
            sizeof options, with.size, with.layout, with.address, with.owner, with.level,
            with.copies, with.suspect_after_ms, with.retry_for_ms, with.finder, with.flags,
            with.max_size, with.migrates_from.numbers.data(), with.migrates_from.count,
            roots.data(), roots.size()};
        outlive_heap *heap;
        throw_if(call(&options, &heap));
        heap_.reset(heap);
    }

    void construct_resource() {
        char *place = static_cast<char *>(outlive_heap_local(get())) + OUTLIVE_HEAP_LOCAL_SIZE - 64;
        resource_ = new (place) detail::Resource(get());
    }

    std::unique_ptr<outlive_heap, detail::Close> heap_;
    std::pmr::memory_resource *resource_ = nullptr;
    bool is_guarded_ = true;
    std::vector<std::pair<void *, void (*)(void *)>> taken_;
};

// See outlive_group_options.
struct GroupOptions {
    uint32_t copies = 0, min_copies = 0, retry_for_ms = 0, flags = 0;
};

// One rank of a job that saves shards. The constructors and save are collective.
class Group {
public:
    // Connects as Session() does.
    Group(const std::string &name, outlive_peers peers, const GroupOptions &with = {}) {
        join(nullptr, name, peers, with);
    }
    Group(const Session &session, const std::string &name, outlive_peers peers,
          const GroupOptions &with = {}) {
        join(session.get(), name, peers, with);
    }

    // Of the last commit. Both are 0 if there was none.
    uint64_t step() const { return status().step; }
    int saved_ranks() const { return status().saved_ranks; }

    void save(uint64_t step, const std::vector<iovec> &parts) {
        throw_if(outlive_group_save(get(), step, parts.data(), parts.size()));
    }
    void load(const std::vector<iovec> &parts) const {
        throw_if(outlive_group_load(get(), parts.data(), parts.size()));
    }
    uint64_t size(int rank) const {
        uint64_t bytes;
        throw_if(outlive_group_size(get(), rank, &bytes));
        return bytes;
    }
    void read(int rank, uint64_t offset, void *bytes, size_t size) const {
        throw_if(outlive_group_read(get(), rank, offset, bytes, size));
    }

    outlive_group *get() const noexcept { return group_.get(); }

private:
    friend class HeapGroup;

    Group() = default;

    static outlive_group_options for_c(const GroupOptions &with) {
        return {sizeof(outlive_group_options), with.copies, with.min_copies, with.retry_for_ms, with.flags};
    }

    void join(outlive_session *session, const std::string &name, outlive_peers peers,
              const GroupOptions &with) {
        outlive_group_options options = for_c(with);
        outlive_group *group;
        throw_if(outlive_group_join(session, name.c_str(), peers, &options, &group));
        group_.reset(group);
    }

    outlive_group_info status() const {
        outlive_group_info info;
        throw_if(outlive_group_status(get(), &info));
        return info;
    }

    std::unique_ptr<outlive_group, detail::Close> group_;
};

// One rank of a job whose ranks have a heap each. The constructors and commit are collective.
class HeapGroup {
public:
    // Connects as Session() does. It fences no job if the type of a declared root has changed.
    HeapGroup(const std::string &name, outlive_peers peers, const HeapOptions &heap_with = {},
              const GroupOptions &with = {}) {
        join(nullptr, name, peers, heap_with, with);
    }
    HeapGroup(const Session &session, const std::string &name, outlive_peers peers,
              const HeapOptions &heap_with = {}, const GroupOptions &with = {}) {
        join(session.get(), name, peers, heap_with, with);
    }

    // Of the last commit. Both are 0 if there was none.
    uint64_t step() const { return group_.step(); }
    int saved_ranks() const { return group_.saved_ranks(); }

    Heap &heap() noexcept { return heap_; }
    void commit(uint64_t step) { throw_if(outlive_group_commit(get(), step, heap_.get())); }

    outlive_group *get() const noexcept { return group_.get(); }

private:
    void join(outlive_session *session, const std::string &name, outlive_peers peers,
              const HeapOptions &heap_with, const GroupOptions &with) {
        outlive_group_options options = Group::for_c(with);
        outlive_group *group = nullptr;
        heap_.open(heap_with, [&](auto *heap_options, auto *heap) {
            return outlive_group_join_heap(session, name.c_str(), peers, &options, heap_options, &group, heap);
        });
        group_.group_.reset(group);
        heap_.construct_resource();
    }

    Group group_;
    Heap heap_;
};

} // namespace outlive
#endif
