// A QEMU plugin that makes the guest's persistent memory lose what a processor would lose when
// power goes.
//
// QEMU alone keeps every store to an emulated NVDIMM, flushed or not. Here the guest works on a
// *volatile* image. A cache line reaches the *persistent* image only when a processor has written
// it back (clwb, clflushopt, a non-temporal store) and then passed a fence; clflush needs none.
// What the persistent image holds at any moment is what a loss of power at that moment leaves,
// apart from lines that a cache happened to write back by itself.
//
// Power can be cut many times in one run: a cut is only written down, and the guest goes on. The
// log holds, in this order and as little-endian words of 64 bits:
//
//   offset, length, bytes (padded to 8)                     a range became persistent
//   CUT, acknowledged, count, count x (offset, word)        before the next range power might have gone; the words are
//                                                           what caches had written back by themselves, line by line or
//                                                           torn between words, chosen by the seed
//
// `acknowledged` is the length of the file in which the guest's program writes what it was
// promised. Cuts begin when that file is no longer empty, so that setting up the guest is not part
// of it.
//
// Arguments: volatile=FILE, persistent=FILE and memory=FILE (the images of the NVDIMM and of the
// guest's other memory, mapped here and by QEMU), base=ADDRESS (of the NVDIMM in the guest); for
// cuts also log=FILE, acknowledged=FILE, every=N (a cut before each N-th fence that makes something
// persistent) and seed=N. To show that a program's flushes are needed, forget=clwb or
// forget=streams behaves as if the guest had no such instruction, or only ordinary stores.
//
// On x86 a locked instruction orders what was written back, too, and any system call has one. Only
// explicit fences count here: programs must not rest on the other ones (no other processor has
// them), and a missing fence would go unnoticed.
// The guest's other memory must lie below 3 GiB.

#include <fcntl.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

// The part of QEMU's plugin interface, version 4 (QEMU 9.2 and later), that is used here. Debian
// ships no header for it.
// https://www.qemu.org/docs/master/devel/tcg-plugins.html

struct qemu_plugin_tb;
struct qemu_plugin_insn;
struct qemu_plugin_hwaddr;
struct qemu_plugin_register;
typedef struct { uint8_t *data; unsigned len; } GByteArray;
typedef struct { char *data; unsigned len; } GArray;
typedef struct { struct qemu_plugin_register *handle; const char *name, *feature; } qemu_plugin_reg_descriptor;
enum { NO_REGISTERS = 0, READS_REGISTERS = 1 };
enum { WRITES = 2 };

void qemu_plugin_register_vcpu_init_cb(uint64_t id, void (*)(uint64_t id, unsigned cpu));
void qemu_plugin_register_vcpu_tb_trans_cb(uint64_t id, void (*)(uint64_t id, struct qemu_plugin_tb *));
size_t qemu_plugin_tb_n_insns(const struct qemu_plugin_tb *);
struct qemu_plugin_insn *qemu_plugin_tb_get_insn(const struct qemu_plugin_tb *, size_t);
size_t qemu_plugin_insn_data(const struct qemu_plugin_insn *, void *, size_t);
size_t qemu_plugin_insn_size(const struct qemu_plugin_insn *);
uint64_t qemu_plugin_insn_vaddr(const struct qemu_plugin_insn *);
void qemu_plugin_register_vcpu_insn_exec_cb(struct qemu_plugin_insn *, void (*)(unsigned cpu, void *), int flags, void *);
void qemu_plugin_register_vcpu_mem_cb(struct qemu_plugin_insn *, void (*)(unsigned cpu, uint32_t access, uint64_t address, void *),
                                      int flags, int which, void *);
struct qemu_plugin_hwaddr *qemu_plugin_get_hwaddr(uint32_t access, uint64_t address);
bool qemu_plugin_hwaddr_is_io(const struct qemu_plugin_hwaddr *);
uint64_t qemu_plugin_hwaddr_phys_addr(const struct qemu_plugin_hwaddr *);
unsigned qemu_plugin_mem_size_shift(uint32_t access);
GArray *qemu_plugin_get_registers(void);
int qemu_plugin_read_register(struct qemu_plugin_register *, GByteArray *);
GByteArray *g_byte_array_new(void);
GByteArray *g_byte_array_set_size(GByteArray *, unsigned);

#define EXPORTED __attribute__((visibility("default")))
EXPORTED int qemu_plugin_version = 4;

enum { LINE = 64, CPUS = 8 };
#define CUT UINT64_MAX

struct image { uint8_t *bytes; uint64_t length; };
static struct image volatile_image, persistent_image, memory;
static uint64_t base;

// Cuts: only with a log.
static FILE *written;
static int acknowledged = -1;
static uint64_t every, fences, random_state;
static bool forget_clwb, forget_streams;
// Makes what becomes persistent, and the cuts between, one sequence for all processors.
static pthread_mutex_t order = PTHREAD_MUTEX_INITIALIZER;

// A range that was written back, with what it held then; the fence makes it persistent.
struct written_back { uint64_t offset, length; uint8_t bytes[LINE]; };

static struct cpu {
    struct written_back *waiting;
    size_t count, room;
    struct qemu_plugin_register *general[16], *cr3, *fs, *gs;
    GByteArray *value;
} cpus[CPUS];

static void stop(const char *why) {
    fprintf(stderr, "power: %s\n", why);
    _exit(1);
}

// --- what power leaves ---

static void log_words(const uint64_t *words, size_t count) {
    if (fwrite(words, 8, count, written) != count) stop("cannot write the log");
}

static uint64_t next_random(void) { // xorshift64*
    random_state ^= random_state >> 12;
    random_state ^= random_state << 25;
    random_state ^= random_state >> 27;
    return random_state * 0x2545F4914F6CDD1DULL;
}

// Writes down what would be left if power went now. Other processors may store meanwhile, but
// nothing becomes persistent.
static void cut(void) {
    struct stat promised;
    if (fstat(acknowledged, &promised) != 0) stop("cannot ask for the length of what was acknowledged");
    if (promised.st_size == 0 || ++fences % every != 0) return;
    static uint64_t *survivors;
    static size_t room;
    size_t count = 0;
    // All lines lost, all kept, or each by itself: the first two are what a random choice hardly
    // ever hits.
    unsigned survival = next_random() % 4;
    for (uint64_t line = 0; line < volatile_image.length && survival != 0; line += LINE) {
        if (memcmp(volatile_image.bytes + line, persistent_image.bytes + line, LINE) == 0) continue;
        uint64_t choice = next_random() >> 32;
        // One word in eight bits: a whole line half of the time, torn otherwise.
        uint8_t words = survival == 1 || choice & 0x100 ? ((choice & 0x200) || survival == 1 ? 0xff : 0) : (uint8_t)choice;
        for (unsigned word = 0; word < 8; word++) {
            if (!(words & 1 << word)) continue;
            if (2 * count + 2 > room) {
                room = room ? 2 * room : 4096;
                survivors = realloc(survivors, room * 8);
                if (!survivors) stop("out of memory");
            }
            survivors[2 * count] = line + 8 * word;
            memcpy(&survivors[2 * count + 1], volatile_image.bytes + line + 8 * word, 8);
            count++;
        }
    }
    log_words((uint64_t[]){CUT, (uint64_t)promised.st_size, count}, 3);
    log_words(survivors, 2 * count);
}

static void make_persistent(const struct written_back *range) {
    memcpy(persistent_image.bytes + range->offset, range->bytes, range->length);
    if (!written) return;
    uint64_t padded[LINE / 8] = {0};
    memcpy(padded, range->bytes, range->length);
    log_words((uint64_t[]){range->offset, range->length}, 2);
    log_words(padded, (range->length + 7) / 8);
}

static void write_back(struct cpu *cpu, uint64_t offset, uint64_t length) {
    if (cpu->count == cpu->room) {
        cpu->room = cpu->room ? 2 * cpu->room : 1024;
        cpu->waiting = realloc(cpu->waiting, cpu->room * sizeof *cpu->waiting);
        if (!cpu->waiting) stop("out of memory");
    }
    struct written_back *range = &cpu->waiting[cpu->count++];
    range->offset = offset;
    range->length = length;
    memcpy(range->bytes, volatile_image.bytes + offset, length);
}

static void on_fence(unsigned index, void *unused) {
    (void)unused;
    struct cpu *cpu = &cpus[index];
    if (cpu->count == 0) return;
    pthread_mutex_lock(&order);
    if (written) cut();
    for (size_t i = 0; i < cpu->count; i++) make_persistent(&cpu->waiting[i]);
    cpu->count = 0;
    pthread_mutex_unlock(&order);
}

static void on_non_temporal_store(unsigned index, uint32_t access, uint64_t address, void *unused) {
    (void)unused;
    struct qemu_plugin_hwaddr *where = qemu_plugin_get_hwaddr(access, address);
    if (!where || qemu_plugin_hwaddr_is_io(where)) return;
    uint64_t offset = qemu_plugin_hwaddr_phys_addr(where) - base;
    if (offset < volatile_image.length) write_back(&cpus[index], offset, 1ULL << qemu_plugin_mem_size_shift(access));
}

// --- where an instruction writes back ---

// The operand of a flushing instruction: segment:[base + index * 2^scale + displacement].
struct operand { uint8_t segment, base, index, scale; bool at_once; int64_t displacement; };
enum { NO_REGISTER = 0xff, FS = 0x64, GS = 0x65 };

static uint64_t read_register(struct cpu *cpu, struct qemu_plugin_register *which) {
    uint64_t value = 0;
    g_byte_array_set_size(cpu->value, 0);
    qemu_plugin_read_register(which, cpu->value);
    memcpy(&value, cpu->value->data, cpu->value->len < 8 ? cpu->value->len : 8);
    return value;
}

// The guest's page tables, of four levels. The interface offers a translation only for loads and
// stores.
static bool translate(uint64_t cr3, uint64_t address, uint64_t *physical) {
    const uint64_t frame = 0xffffffffff000ULL;
    uint64_t table = cr3 & frame;
    for (int level = 3; level >= 0; level--) {
        uint64_t entry, place = table + 8 * ((address >> (12 + 9 * level)) & 511);
        if (place + 8 > memory.length) return false;
        memcpy(&entry, memory.bytes + place, 8);
        if (!(entry & 1)) return false;
        bool last = level == 0 || (level < 3 && entry & 0x80);
        if (last) {
            uint64_t within = (1ULL << (12 + 9 * level)) - 1;
            *physical = (entry & frame & ~within) | (address & within);
            return true;
        }
        table = entry & frame;
    }
    return false;
}

static void on_flush(unsigned index, void *data) {
    const struct operand *operand = data;
    struct cpu *cpu = &cpus[index];
    uint64_t address = operand->displacement, physical;
    if (operand->base != NO_REGISTER) address += read_register(cpu, cpu->general[operand->base]);
    if (operand->index != NO_REGISTER) address += read_register(cpu, cpu->general[operand->index]) << operand->scale;
    if (operand->segment == FS) address += read_register(cpu, cpu->fs);
    if (operand->segment == GS) address += read_register(cpu, cpu->gs);
    if (!translate(read_register(cpu, cpu->cr3), address & ~(uint64_t)(LINE - 1), &physical)) return;
    if (physical - base >= volatile_image.length) return;
    write_back(cpu, physical - base, LINE);
    if (operand->at_once) on_fence(index, NULL);
}

// --- which instructions matter ---

static int32_t signed_word(const uint8_t *bytes) {
    int32_t value;
    memcpy(&value, bytes, 4);
    return value;
}

// Reads the operand that begins with the ModRM byte at `at`.
static struct operand *decode_operand(struct qemu_plugin_insn *instruction, const uint8_t *at, uint8_t rex, uint8_t segment) {
    struct operand *operand = calloc(1, sizeof *operand);
    if (!operand) stop("out of memory");
    uint8_t mode = *at >> 6, low = *at & 7;
    const uint8_t *rest = at + 1;
    operand->segment = segment;
    operand->base = low | (rex & 1) << 3;
    operand->index = NO_REGISTER;
    if (low == 4) {
        uint8_t sib = *rest++, index = (sib >> 3 & 7) | (rex & 2) << 2;
        if (index != 4) operand->index = index;
        operand->scale = sib >> 6;
        operand->base = (sib & 7) | (rex & 1) << 3;
        if ((sib & 7) == 5 && mode == 0) {
            operand->base = NO_REGISTER;
            operand->displacement = signed_word(rest);
        }
    } else if (low == 5 && mode == 0) { // relative to the next instruction
        operand->base = NO_REGISTER;
        operand->displacement = signed_word(rest) + qemu_plugin_insn_vaddr(instruction) + qemu_plugin_insn_size(instruction);
    }
    if (mode == 1) operand->displacement = (int8_t)*rest;
    if (mode == 2) operand->displacement = signed_word(rest);
    return operand;
}

static void watch(struct qemu_plugin_insn *instruction) {
    uint8_t bytes[24] = {0};
    qemu_plugin_insn_data(instruction, bytes, 15);
    const uint8_t *at = bytes;
    uint8_t rex = 0, segment = 0;
    bool operand_size = false;
    for (;; at++) {
        if (*at == 0x66) operand_size = true;
        else if (*at == FS || *at == GS) segment = *at;
        else if (*at != 0xf0 && *at != 0xf2 && *at != 0xf3 && *at != 0x2e && *at != 0x36 && *at != 0x3e && *at != 0x26 && *at != 0x67) break;
    }
    if ((*at & 0xf0) == 0x40) rex = *at++;

    // movnti, movntdq, movntps and movntpd, in their old and in their vector encodings.
    const uint8_t *code = *at == 0x0f ? at + 1
        : *at == 0xc5 ? at + 2
        : *at == 0xc4 && (at[1] & 0x1f) == 1 ? at + 3
        : *at == 0x62 && (at[1] & 7) == 1 ? at + 4
        : NULL;
    if (!code) return;
    if (*code == 0xe7 || *code == 0x2b || (*at == 0x0f && *code == 0xc3)) {
        if (!forget_streams) qemu_plugin_register_vcpu_mem_cb(instruction, on_non_temporal_store, NO_REGISTERS, WRITES, NULL);
        return;
    }
    if (*at != 0x0f || *code != 0xae) return;
    uint8_t operation = code[1] >> 3 & 7;
    if (code[1] >> 6 == 3) {
        bool mfence_or_sfence = operation >= 6;
        if (mfence_or_sfence) qemu_plugin_register_vcpu_insn_exec_cb(instruction, on_fence, NO_REGISTERS, NULL);
        return;
    }
    bool clwb = operation == 6 && operand_size, clflush = operation == 7 && !operand_size, clflushopt = operation == 7 && operand_size;
    if ((!clwb && !clflush && !clflushopt) || (clwb && forget_clwb)) return;
    struct operand *operand = decode_operand(instruction, code + 1, rex, segment);
    operand->at_once = clflush;
    qemu_plugin_register_vcpu_insn_exec_cb(instruction, on_flush, READS_REGISTERS, operand);
}

static void on_translation(uint64_t id, struct qemu_plugin_tb *block) {
    (void)id;
    for (size_t i = 0; i < qemu_plugin_tb_n_insns(block); i++) watch(qemu_plugin_tb_get_insn(block, i));
}

// --- start ---

static void on_cpu(uint64_t id, unsigned index) {
    (void)id;
    static const char *const names[16] = {"rax", "rcx", "rdx", "rbx", "rsp", "rbp", "rsi", "rdi",
                                          "r8",  "r9",  "r10", "r11", "r12", "r13", "r14", "r15"};
    if (index >= CPUS) stop("too many processors");
    struct cpu *cpu = &cpus[index];
    cpu->value = g_byte_array_new();
    GArray *known = qemu_plugin_get_registers();
    const qemu_plugin_reg_descriptor *registers = (const qemu_plugin_reg_descriptor *)known->data;
    for (unsigned i = 0; i < known->len; i++) {
        for (unsigned number = 0; number < 16; number++)
            if (strcmp(registers[i].name, names[number]) == 0) cpu->general[number] = registers[i].handle;
        if (strcmp(registers[i].name, "cr3") == 0) cpu->cr3 = registers[i].handle;
        if (strcmp(registers[i].name, "fs_base") == 0) cpu->fs = registers[i].handle;
        if (strcmp(registers[i].name, "gs_base") == 0) cpu->gs = registers[i].handle;
    }
    if (!cpu->cr3 || !cpu->fs || !cpu->gs || !cpu->general[15]) stop("QEMU does not show the registers that are needed");
}

static struct image map(const char *path) {
    int file = open(path, O_RDWR);
    struct stat about;
    if (file < 0 || fstat(file, &about) != 0) stop("cannot open an image");
    void *bytes = mmap(NULL, about.st_size, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (bytes == MAP_FAILED) stop("cannot map an image");
    return (struct image){bytes, about.st_size};
}

EXPORTED int qemu_plugin_install(uint64_t id, const void *about, int count, char **arguments) {
    (void)about;
    for (int i = 0; i < count; i++) {
        char *value = strchr(arguments[i], '=');
        if (!value) stop("arguments are name=value");
        *value++ = 0;
        const char *name = arguments[i];
        if (strcmp(name, "volatile") == 0) volatile_image = map(value);
        else if (strcmp(name, "persistent") == 0) persistent_image = map(value);
        else if (strcmp(name, "memory") == 0) memory = map(value);
        else if (strcmp(name, "base") == 0) base = strtoull(value, NULL, 0);
        else if (strcmp(name, "log") == 0) written = fopen(value, "w");
        else if (strcmp(name, "acknowledged") == 0) acknowledged = open(value, O_RDONLY);
        else if (strcmp(name, "every") == 0) every = strtoull(value, NULL, 0);
        else if (strcmp(name, "seed") == 0) random_state = strtoull(value, NULL, 0) * 0x9E3779B97F4A7C15ULL | 1;
        else if (strcmp(name, "forget") == 0 && strcmp(value, "clwb") == 0) forget_clwb = true;
        else if (strcmp(name, "forget") == 0 && strcmp(value, "streams") == 0) forget_streams = true;
        else stop("an unknown argument");
    }
    if (!memory.bytes || !volatile_image.bytes || volatile_image.length != persistent_image.length) stop("an image is missing, or of another size");
    if (written && (acknowledged < 0 || every == 0)) stop("cuts need acknowledged=FILE and every=N");
    qemu_plugin_register_vcpu_init_cb(id, on_cpu);
    qemu_plugin_register_vcpu_tb_trans_cb(id, on_translation);
    return 0;
}
