// Describes the types of roots, as far as C++ shows them. outlive.hpp includes this file.
//
// The members of an aggregate are found automatically. Any other class can list their types:
//
//     public: using outlive_members = std::tuple<decltype(name), decltype(orders)>;
//
// Heaps store the descriptions, so their spelling must stay the same in later releases.
#ifndef OUTLIVE_TYPES_HPP
#define OUTLIVE_TYPES_HPP

// The probes below initialise aggregates in ways of which compilers warn.
#pragma GCC system_header

#include <any>
#include <array>
#include <cstdlib>
#include <functional>
#include <memory>
#include <memory_resource>
#include <optional>
#include <set>
#include <string>
#include <tuple>
#include <type_traits>
#include <utility>
#include <variant>

namespace outlive::detail {

struct Type {
    std::string name;
    // Such as "vector(16/8(int64,int64))": a class has its size, its alignment and its members.
    std::string form;
    // What the programmer should know about the type, and the part that rules it out for a root.
    std::string caveat, flaw;
    // A container in it may use other memory than the heap.
    bool needs_guard = false;
    // The classes that are being described, since a class can contain itself.
    std::set<const void *> open;

    void warn(const std::string &text) { add(caveat, text); }
    void refuse(const std::string &text) { add(caveat, text), add(flaw, text); }
    static void add(std::string &list, const std::string &text) {
        if (list.find(text) == std::string::npos) list += list.empty() ? text : "; " + text;
    }
};

template <class T> [[gnu::cold]] void describe(Type &type);

template <class T> [[gnu::cold]] std::string name_of() {
    std::string signature = __PRETTY_FUNCTION__;
    size_t start = signature.find("T = ") + 4, end = signature.find(';', start);
    return signature.substr(start, (end == std::string::npos ? signature.size() - 1 : end) - start);
}

template <template <class> class Trait, class T, class = void> inline constexpr bool has = false;
template <template <class> class Trait, class T>
inline constexpr bool has<Trait, T, std::void_t<Trait<T>>> = true;

template <class T> using Size = decltype(sizeof(T));
template <class T> using Listed = typename T::outlive_members;
template <class T> using Elements = std::pair<typename T::value_type, typename T::allocator_type>;
template <class T> using Adapted = typename T::container_type;
template <class T> using Characters = typename T::traits_type;
template <class T> using Hasher = typename T::hasher;
template <class T> using Order = typename T::key_compare;
template <class T> using Capacity = decltype(std::declval<T &>().capacity());
template <class T> using Index = decltype(std::declval<T &>().at(0));

// The types in a standard class that is no container.
template <class T> struct Standard {};
template <class A, class B> struct Standard<std::pair<A, B>> { using parts = std::tuple<A, B>; };
template <class... T> struct Standard<std::tuple<T...>> { using parts = std::tuple<T...>; };
template <class... T> struct Standard<std::variant<T...>> { using parts = std::tuple<T...>; };
template <class T> struct Standard<std::optional<T>> { using parts = std::tuple<T>; };
template <class T, size_t N> struct Standard<std::array<T, N>> { using parts = std::tuple<T>; };
template <class T> using Parts = typename Standard<T>::parts;

template <class T> inline constexpr bool is_pair = false;
template <class A, class B> inline constexpr bool is_pair<std::pair<A, B>> = true;

// These point to malloc's memory or to the program's code, whatever they hold.
template <class T> inline constexpr bool points_outside = std::is_same_v<T, std::any>;
template <class T> inline constexpr bool points_outside<std::unique_ptr<T>> = true;
template <class T> inline constexpr bool points_outside<std::shared_ptr<T>> = true;
template <class T> inline constexpr bool points_outside<std::weak_ptr<T>> = true;
template <class T> inline constexpr bool points_outside<std::function<T>> = true;

// To find member I of the aggregate T, code is compiled that initialises this member from a probe.
// The code never runs, but the conversion that it needs registers the type before main() begins.
// Structured bindings would be shorter, but some aggregates make them a compile error.
template <class T, size_t I> inline void (*member)(Type &) = nullptr;

template <class T, size_t I, class Member> struct Found {
    [[gnu::constructor(101)]] static void note() { member<T, I> = describe<Member>; }
    [[noreturn]] static void use() { note(), std::abort(); }
};

template <class T, size_t I> struct Probe {
    template <class M> operator M() && { Found<T, I, M>::use(); }
};
template <class T, size_t I> struct OptionalProbe {
    template <class M> operator std::optional<M>() && { Found<T, I, std::optional<M>>::use(); }
};
// A constructor that accepts this accepts anything, and might not compile with a probe.
struct Inert {};

// Only empty braces skip a whole array, and no template can repeat them.
template <size_t I> struct Place;
#define OUTLIVE_PLACE_1(i, ...)                                                          \
    template <> struct Place<i> {                                                        \
        template <class T> using Exists = decltype(T{__VA_ARGS__{}});                    \
        template <class T, class P> static decltype(void(T{__VA_ARGS__ P()})) fill() {   \
            void(T{__VA_ARGS__ P()});                                                    \
        }                                                                                \
    };
#define OUTLIVE_PLACE_4(i, ...)                                                          \
    OUTLIVE_PLACE_1(i, __VA_ARGS__) OUTLIVE_PLACE_1(i + 1, __VA_ARGS__{}, )              \
    OUTLIVE_PLACE_1(i + 2, __VA_ARGS__{}, {}, ) OUTLIVE_PLACE_1(i + 3, __VA_ARGS__{}, {}, {}, )
#define OUTLIVE_SKIP_4 {}, {}, {}, {},
#define OUTLIVE_SKIP_8 OUTLIVE_SKIP_4 OUTLIVE_SKIP_4
#define OUTLIVE_PLACE_8(i, ...) \
    OUTLIVE_PLACE_4(i, __VA_ARGS__) OUTLIVE_PLACE_4(i + 4, __VA_ARGS__ OUTLIVE_SKIP_4)
OUTLIVE_PLACE_8(0, )
OUTLIVE_PLACE_8(8, OUTLIVE_SKIP_8)
OUTLIVE_PLACE_8(16, OUTLIVE_SKIP_8 OUTLIVE_SKIP_8)
OUTLIVE_PLACE_8(24, OUTLIVE_SKIP_8 OUTLIVE_SKIP_8 OUTLIVE_SKIP_8)
OUTLIVE_PLACE_8(32, OUTLIVE_SKIP_8 OUTLIVE_SKIP_8 OUTLIVE_SKIP_8 OUTLIVE_SKIP_8)
#undef OUTLIVE_PLACE_1
#undef OUTLIVE_PLACE_4
#undef OUTLIVE_PLACE_8
#undef OUTLIVE_SKIP_4
#undef OUTLIVE_SKIP_8
inline constexpr size_t places = 40;

template <class T, size_t I, class P, class = void> inline constexpr bool accepts = false;
template <class T, size_t I, class P>
inline constexpr bool accepts<T, I, P, std::void_t<decltype(Place<I>::template fill<T, P>())>> = true;

template <class T> constexpr bool shows_members() {
    if constexpr (std::is_class_v<T> && std::is_aggregate_v<T>)
        return has<Place<0>::Exists, T> && !has<Place<places - 1>::Exists, T>;
    else
        return false;
}

template <class T, size_t I = 0> [[gnu::cold]] void describe_members(Type &type) {
    if constexpr (has<Place<I>::template Exists, T>) {
        if constexpr (!accepts<T, I, Inert>) {
            using P = std::conditional_t<accepts<T, I, OptionalProbe<T, I>>, OptionalProbe<T, I>,
                                         Probe<T, I>>;
            if constexpr (accepts<T, I, P>) {
                if (false) Place<I>::template fill<T, P>();
            }
        }
        type.form += I == 0 ? '(' : ',';
        if (member<T, I>)
            member<T, I>(type);
        else
            type.form += '?', type.needs_guard |= !std::is_trivially_destructible_v<T>;
        describe_members<T, I + 1>(type);
    } else {
        type.form += ')';
    }
}

template <class... T> [[gnu::cold]] void describe_all(Type &type, std::tuple<T...> *) {
    [[maybe_unused]] char before = '(';
    ((type.form += std::exchange(before, ','), describe<T>(type)), ...);
    if (sizeof...(T) > 0) type.form += ')';
}

template <class T> [[gnu::cold]] std::string extent_of() {
    return std::to_string(sizeof(T)) + '/' + std::to_string(alignof(T));
}

template <class T> [[gnu::cold]] bool is_standard() { return name_of<T>().rfind("std::", 0) == 0; }

// With another comparison or hash function, a container does not find its stored keys.
template <class T> inline constexpr const char *arrangement = "custom ";
template <class T> inline constexpr const char *arrangement<std::less<T>> = "";
template <class T> inline constexpr const char *arrangement<std::hash<T>> = "";
template <class T> inline constexpr const char *arrangement<std::greater<T>> = "descending ";

template <class T> [[gnu::cold]] void describe_container(Type &type) {
    using Element = typename T::value_type;
    using Allocator = typename T::allocator_type;
    if (!std::is_same_v<Allocator, std::pmr::polymorphic_allocator<Element>>) {
        type.form += "plain ";
        type.needs_guard = true;
    }
    if (std::is_same_v<Allocator, std::allocator<Element>>) {
        if (has<Characters, T>)
            type.warn("a commit fails once a std::string holds a long text: use std::pmr::string");
        else
            type.refuse(name_of<T>() + " allocates outside the heap: use its std::pmr version");
    }
    // A class that derives from a container can have members of its own.
    if (!is_standard<T>()) type.form += extent_of<T>() + ' ', type.needs_guard = true;
    if constexpr (has<Hasher, T>) type.form += arrangement<Hasher<T>>;
    if constexpr (has<Order, T>) type.form += arrangement<Order<T>>;
    type.form += has<Characters, T> ? "string"
                 : has<Hasher, T>   ? "hash table"
                 : has<Order, T>    ? "tree"
                 : has<Capacity, T> ? "vector"
                 : has<Index, T>    ? "deque"
                                    : "list";
    describe_all(type, static_cast<std::tuple<Element> *>(nullptr));
}

template <class T> [[gnu::cold]] void describe_class(Type &type) {
    constexpr bool may_own_memory = std::is_destructible_v<T> && !std::is_trivially_destructible_v<T>;
    // A pair passes the resource on, and the members of a root get it as the default.
    bool passes_resource = is_pair<T> || (shows_members<T>() && type.form.empty());
    type.needs_guard |= may_own_memory && !passes_resource;
    type.form += extent_of<T>();
    if constexpr (std::is_polymorphic_v<T>)
        type.refuse(name_of<T>() + " has virtual functions: use a std::variant");
    else if constexpr (points_outside<T>)
        type.refuse(name_of<T>() + " points outside the heap: store the value itself");
    else if constexpr (has<Listed, T>)
        describe_all(type, static_cast<Listed<T> *>(nullptr));
    else if constexpr (has<Parts, T>)
        describe_all(type, static_cast<Parts<T> *>(nullptr));
    else if constexpr (has<Adapted, T>)
        describe_all(type, static_cast<std::tuple<Adapted<T>> *>(nullptr));
    else if constexpr (shows_members<T>())
        describe_members<T>(type);
    else if (may_own_memory && is_standard<T>())
        type.warn(name_of<T>() + " may point outside the heap, and no commit checks that");
    else if (may_own_memory)
        type.warn("only the size of " + name_of<T>() +
                  " is compared with later builds: list its members as `outlive_members`");
}

template <class Qualified> [[gnu::cold]] void describe(Type &type) {
    using T = std::remove_cv_t<std::remove_all_extents_t<Qualified>>;
    if constexpr (!std::is_object_v<T> || !has<Size, T>) {
        type.form += '?';
    } else if constexpr (std::is_arithmetic_v<T> || std::is_enum_v<T>) {
        type.form += (std::is_floating_point_v<T> ? "float" : "int") + std::to_string(8 * sizeof(T));
    } else if constexpr (std::is_pointer_v<T>) {
        using Target = std::remove_pointer_t<T>;
        type.form += "pointer";
        if constexpr (std::is_class_v<Target> && has<Size, Target>) {
            type.form += '(' + extent_of<Target>() + ')';
            type.needs_guard |= !std::is_trivially_destructible_v<Target>;
        }
    } else if (!type.open.insert(&member<T, 0>).second) {
        type.form += '?';
        type.needs_guard = true;
    } else {
        if constexpr (has<Elements, T> && !has<Listed, T>)
            describe_container<T>(type);
        else
            describe_class<T>(type);
        type.open.erase(&member<T, 0>);
    }
}

// It is never destroyed, because the destructor of a static object may ask for a root.
template <class T> [[gnu::cold]] const Type &type_of() {
    static const Type *const described = [] {
        auto *type = new Type;
        type->name = name_of<T>();
        describe<T>(*type);
        return type;
    }();
    return *described;
}

} // namespace outlive::detail
#endif
