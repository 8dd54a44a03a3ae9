/* Makes Lua hash every byte of a string, as Redis does.
 *
 * Lua 5.1 hashes at most 32 bytes, which are `step` apart. Jobs that differ only in a number then
 * share one chain of the table of strings, and a script over them takes quadratic time.
 *
 * lstring.c names `step` three times: where it computes it, and twice in the loop. These macros turn
 * the last two into 1. If that file changes, it no longer compiles or a test fails.
 */
#ifdef lstring_c
#define outlive_use(number) outlive_step_##number
#define outlive_nth_use(number) outlive_use(number)
#define step outlive_nth_use(__COUNTER__)
#define outlive_step_0 unused
#define outlive_step_1 1
#define outlive_step_2 1
#endif
