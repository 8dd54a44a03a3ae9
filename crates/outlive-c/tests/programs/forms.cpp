// Heaps store these descriptions, and no type may keep a program from compiling.
#include <atomic>
#include <chrono>
#include <cstdio>
#include <map>
#include <memory>
#include <outlive_types.hpp>
#include <unordered_set>
#include <vector>

struct Account { long id; double balance = 1; };
struct User { char name[1000]; std::pmr::string mail; };
struct Large { double cells[1 << 24]; Account all[1 << 20]; std::pmr::vector<Account> more; };
struct Tree { std::pmr::vector<Tree> children; Tree *parent; struct Unknown *other; void *any; };
struct Derived : Account { int flag : 1; union { int a; float b; }; };
struct Greedy {
    Greedy() = default;
    template <class T> Greedy(T &&text) { text.size(); }
};
struct Mixed { Greedy greedy; std::optional<int> maybe; const std::chrono::seconds time{}; };
struct Awkward { std::atomic<int> count; std::variant<int, long> either; std::unique_ptr<int> own; };
struct Explicit { explicit Explicit() {} };
struct Unusual { Explicit first; int &second; };
struct [[gnu::packed]] Packed { char kind; long value; };
__extension__ struct Flexible { int length; char text[]; };
struct Tagged : std::pmr::vector<int> { int tag; };
struct Spread { size_t operator()(int key) const { return 31 * key; } };
class Hidden { std::pmr::string mail; };
class Shown {
    std::string mail;

public:
    using outlive_members = std::tuple<decltype(mail)>;
};

static int failures;

template <class T> void expect(const char *start, bool needs_guard) {
    auto &type = outlive::detail::type_of<T>();
    if (type.form.rfind(start, 0) == 0 && type.needs_guard == needs_guard) return;
    std::printf("%s is %s, %d\n", type.name.c_str(), type.form.c_str(), type.needs_guard);
    failures++;
}

int main() {
    struct Local { short number; };
    expect<Local>("2/2(int16)", false);
    expect<std::pmr::map<int, User>>("tree(1048/8(int32,1040/8(int8,string(int8))))", true);
    expect<Large>("150994976/8(float64,16/8(int64,float64),vector(16/8(int64,float64)))", false);
    expect<Tree>("56/8(vector(?),pointer(56/8),pointer,pointer)", true);
    expect<Derived>("24/8(16/8(int64,float64),int32,4/4)", false);
    expect<Mixed>("24/8(?,8/4(int32),8/8)", false);
    expect<Awkward>("32/8(", true);
    expect<Unusual>("16/8", false);
    expect<Packed>("9/1(int8,int64)", false);
    expect<Flexible>("4/4", false);
    expect<std::pmr::vector<Tagged>>("vector(40/8 vector(int32))", true);
    expect<std::pmr::set<int, std::less<>>>("tree(int32)", false);
    expect<std::pmr::set<int, std::greater<int>>>("descending tree(int32)", false);
    expect<std::pmr::unordered_set<int, Spread>>("custom hash table(int32)", false);
    expect<Hidden>("40/8", true);
    expect<Shown>("32/8(plain string(int8))", true);
    return failures;
}
