// Writes one report to standard error when the process crashes, and then lets the signal end the process.
//
// libgcc unwinds the stack, the program's own symbol table names the functions, and Swift's runtime makes the names
// readable. So the report needs no other file. This is C because Swift allocates, and the heap may be what is broken.
//
// Each of those steps can itself crash or hang in a damaged process. So the report is composed three times, each time
// with more detail, and a second crash or a deadline writes the last one that was complete.
//
// The report has no registers and no faulting address, because these can hold bytes of a message or of a secret.
#include "CLinuxCrash.h"

#include <dlfcn.h>
#include <fcntl.h>
#include <link.h>
#include <poll.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>
#include <unwind.h>

// Of Swift's runtime.
char *swift_demangle(const char *name, size_t length, char *buffer, size_t *size, uint32_t flags);
__attribute__((weak)) const char **swift_getFatalErrorMessageBuffer(void);

enum {
  MAXIMUM_FRAMES = 32,
  // Docker splits a longer line than 16 KiB.
  MAXIMUM_REPORT_BYTES = 16000,
  MAXIMUM_TEXT_BYTES = 1024,
  SPARE_STACK_BYTES = 256 << 10,
  // How long the report may take to compose, and then to write.
  DEADLINE_SECONDS = 1,
  // As for every other error in the log.
  BLOCKED_LOG_MILLISECONDS = 200,
};

static const int fatal_signals[] = {SIGILL, SIGTRAP, SIGABRT, SIGBUS, SIGFPE, SIGSEGV, SIGSYS};

static char version[64];
static bool is_json;

static _Thread_local struct {
  bool is_set;
  uint16_t shard;
  uint64_t offset;
  int64_t milliseconds;
} entry;

// Only the first thread that crashes reports.
static _Atomic pid_t reporting_thread;
static int crash_signal;

// The backtrace

struct frame {
  // The file that contains the code, and the function if it is known.
  const char *file, *function;
  // From the start of the function, or else of the file.
  uintptr_t offset;
};

static uintptr_t addresses[MAXIMUM_FRAMES];
static struct frame frames[MAXIMUM_FRAMES];
static int frame_count;

static _Unwind_Reason_Code add_address(struct _Unwind_Context *context, void *unused) {
  int was_interrupted;
  uintptr_t address = _Unwind_GetIPInfo(context, &was_interrupted);
  // The frames before the interrupted one are those of this handler.
  if (address == 0 || (frame_count == 0 && !was_interrupted)) return _URC_NO_REASON;
  // A call that never returns can be the last instruction, so its return address lies in the next function.
  addresses[frame_count++] = was_interrupted ? address : address - 1;
  return frame_count < MAXIMUM_FRAMES ? _URC_NO_REASON : _URC_END_OF_STACK;
}

// After a call through a wild pointer there is no function to unwind from, so this undoes the call.
static void return_to_caller(mcontext_t *registers, uintptr_t fault) {
#if defined(__x86_64__)
  if ((uintptr_t)registers->gregs[REG_RIP] != fault) return;
  registers->gregs[REG_RIP] = *(greg_t *)registers->gregs[REG_RSP] - 1;
  registers->gregs[REG_RSP] += sizeof(greg_t);
#elif defined(__aarch64__)
  if (registers->pc == fault) registers->pc = registers->regs[30] - 4;
#endif
}

// Returns the program's file, also if an upgrade has replaced it, or NULL.
static const char *map_program(void) {
  int file = open("/proc/self/exe", O_RDONLY | O_CLOEXEC);
  if (file < 0) return NULL;
  void *program = mmap(NULL, (size_t)lseek(file, 0, SEEK_END), PROT_READ, MAP_PRIVATE, file, 0);
  return program == MAP_FAILED ? NULL : program;
}

// `dladdr` knows only exported functions, and the optimiser exports few.
static void find_in_symbol_table(const char *program, struct frame *frame) {
  const ElfW(Ehdr) *header = (const void *)program;
  const ElfW(Shdr) *sections = (const void *)(program + header->e_shoff);
  for (const ElfW(Shdr) *table = sections; table < sections + header->e_shnum; table++) {
    if (table->sh_type != SHT_SYMTAB) continue;
    const ElfW(Sym) *symbol = (const void *)(program + table->sh_offset);
    for (size_t left = table->sh_size / sizeof *symbol; left > 0; left--, symbol++) {
      if (ELF64_ST_TYPE(symbol->st_info) != STT_FUNC || frame->offset - symbol->st_value >= symbol->st_size) continue;
      frame->function = program + sections[table->sh_link].sh_offset + symbol->st_name;
      frame->offset -= symbol->st_value;
      return;
    }
  }
}

static struct frame locate(uintptr_t address, const char *program) {
  Dl_info found;
  struct link_map *object;
  if (!dladdr1((void *)address, &found, (void **)&object, RTLD_DL_LINKMAP)) return (struct frame){.file = "unknown"};
  bool is_program = object->l_name[0] == 0;
  struct frame frame = {.file = is_program ? "tidings" : basename(object->l_name), .offset = address - object->l_addr};
  if (is_program && program) {
    find_in_symbol_table(program, &frame);
  } else if (found.dli_sname) {
    frame.function = found.dli_sname;
    frame.offset = address - (uintptr_t)found.dli_saddr;
  }
  return frame;
}

// The text

struct report {
  size_t length;
  char text[MAXIMUM_REPORT_BYTES];
};

static struct report reports[3];
static struct report *_Atomic complete_report;

__attribute__((format(printf, 2, 3))) static void append(struct report *report, const char *format, ...) {
  size_t room = sizeof report->text - report->length;
  va_list arguments;
  va_start(arguments, format);
  size_t length = (size_t)vsnprintf(report->text + report->length, room, format, arguments);
  va_end(arguments);
  report->length += length < room ? length : room - 1;
}

// Appends the first line of the text, without the characters that JSON or a terminal would interpret.
static void append_plain(struct report *report, const char *text) {
  for (size_t i = 0; i < MAXIMUM_TEXT_BYTES && text[i] && text[i] != '\n'; i++) {
    unsigned char byte = (unsigned char)text[i];
    append(report, "%c", byte == '"' ? '\'' : byte < ' ' || byte > '~' || byte == '\\' ? '?' : byte);
  }
}

static void append_name(struct report *report, const char *name) { append(report, is_json ? ",\"%s\":" : " %s=", name); }

static void append_field(struct report *report, const char *name, const char *value) {
  append_name(report, name);
  append(report, "\"");
  append_plain(report, value);
  append(report, "\"");
}

static int days_in_year(int year) { return year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) ? 366 : 365; }

// `gmtime_r` would take a lock and allocate.
static void append_time(struct report *report, int64_t milliseconds) {
  int64_t day = milliseconds / 86400000;
  int year = 1970, month = 0, rest = (int)(milliseconds % 86400000);
  while (day >= days_in_year(year) && year < 9999) day -= days_in_year(year++);
  const int days_in_month[] = {31, days_in_year(year) - 337, 31, 30, 31, 30, 31, 31, 30, 31, 30};
  while (month < 11 && day >= days_in_month[month]) day -= days_in_month[month++];
  append(report, "%04d-%02d-%02dT%02d:%02d:%02d.%03dZ", year, month + 1, (int)day + 1, rest / 3600000, rest / 60000 % 60,
         rest / 1000 % 60, rest % 1000);
}

static void append_frames(struct report *report, int count) {
  if (is_json) append(report, ",\"backtrace\":[");
  for (int i = 0; i < count && sizeof report->text - report->length > MAXIMUM_TEXT_BYTES + 64; i++) {
    append(report, "%s", !is_json ? "\n    at " : i == 0 ? "\"" : ",\"");
    append_plain(report, frames[i].function ? frames[i].function : frames[i].file);
    append(report, " + %#lx%s", (unsigned long)frames[i].offset, is_json ? "\"" : "");
  }
  if (is_json) append(report, "]");
}

static void compose(struct report *report, const char *reason, int shown_frames) {
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  if (is_json) append(report, "{\"time\":\"");
  append_time(report, now.tv_sec * 1000 + now.tv_nsec / 1000000);
  const char *message = entry.is_set ? "Tidings crashed while it applied an entry of a shard's log. Please report this. "
                                       "If it recurs, see 'Brokers crash at every start' in the manual."
                                     : "Tidings crashed. Please report this.";
  append(report, is_json ? "\",\"level\":\"error\",\"event\":\"crashed\",\"message\":\"%s\"" : " ERROR crashed: %s", message);
  append_field(report, "version", version);
  char name[16] = {0};
  snprintf(name, sizeof name, "SIG%s", sigabbrev_np(crash_signal));
  append_field(report, "signal", name);
  prctl(PR_GET_NAME, name);
  append_field(report, "thread", name);
  if (reason) append_field(report, "reason", reason);
  if (entry.is_set) {
    append_name(report, "shard");
    append(report, "%u", entry.shard);
    append_name(report, "offset");
    append(report, "%llu", (unsigned long long)entry.offset);
    append_name(report, "entryTime");
    append(report, "\"");
    append_time(report, entry.milliseconds);
    append(report, "\"");
  }
  append_frames(report, shown_frames);
  append(report, is_json ? "}\n" : "\n");
  complete_report = report;
}

// The end

static bool is_log_ready(int milliseconds) {
  struct pollfd log = {.fd = STDERR_FILENO, .events = POLLOUT};
  return poll(&log, 1, milliseconds) == 1 && log.revents == POLLOUT;
}

static _Noreturn void write_report_and_end(void) {
  struct report *report = atomic_exchange(&complete_report, NULL);
  // A pipe with room for only a part of the report blocks the write. The alarm then leads here again, without a report.
  alarm(DEADLINE_SECONDS);
  if (report && is_log_ready(BLOCKED_LOG_MILLISECONDS)) (void)!write(STDERR_FILENO, report->text, report->length);
  signal(crash_signal, SIG_DFL);
  raise(crash_signal);
  // The first process of a container cannot end itself with a signal.
  _exit(128 + crash_signal);
}

static void on_deadline(int number, siginfo_t *info, void *context) { write_report_and_end(); }

static void handle(int number, void (*handler)(int, siginfo_t *, void *)) {
  sigaction(number, &(struct sigaction){.sa_sigaction = handler, .sa_flags = SA_SIGINFO | SA_ONSTACK | SA_NODEFER}, NULL);
  sigset_t set;
  sigemptyset(&set);
  sigaddset(&set, number);
  pthread_sigmask(SIG_UNBLOCK, &set, NULL);
}

static void on_crash(int number, siginfo_t *info, void *context) {
  pid_t first = 0;
  if (!atomic_compare_exchange_strong(&reporting_thread, &first, gettid())) {
    if (first == gettid()) write_report_and_end();
    for (;;) pause();
  }
  crash_signal = number;
  handle(SIGALRM, on_deadline);
  alarm(DEADLINE_SECONDS);
  compose(&reports[0], NULL, 0);

  if (number == SIGSEGV) return_to_caller(&((ucontext_t *)context)->uc_mcontext, (uintptr_t)info->si_addr);
  _Unwind_Backtrace(add_address, NULL);
  const char *program = map_program();
  for (int i = 0; i < frame_count; i++) frames[i] = locate(addresses[i], program);
  compose(&reports[1], NULL, frame_count);

  // From here on, the heap is needed.
  for (int i = 0; i < frame_count; i++) {
    const char *name = frames[i].function;
    const char *readable = name ? swift_demangle(name, strlen(name), NULL, NULL, 0) : NULL;
    if (readable) frames[i].function = readable;
  }
  compose(&reports[2], swift_getFatalErrorMessageBuffer ? *swift_getFatalErrorMessageBuffer() : NULL, frame_count);
  write_report_and_end();
}

// Swift's runtime prints the message of a fatal error before it traps. If that waited for a blocked log, the thread
// would never get to the trap, and the process would live on without the thread.
static ssize_t write_unless_blocked(void *unused, const char *bytes, size_t count) {
  if (is_log_ready(0)) (void)!write(STDERR_FILENO, bytes, count);
  return (ssize_t)count;
}

void tidings_crash_install(const char *program_version) {
  snprintf(version, sizeof version, "%s", program_version);
  static char spare_stack[SPARE_STACK_BYTES];
  sigaltstack(&(stack_t){.ss_sp = spare_stack, .ss_size = sizeof spare_stack}, NULL);
  for (size_t i = 0; i < sizeof fatal_signals / sizeof *fatal_signals; i++) handle(fatal_signals[i], on_crash);
  FILE *stream = fopencookie(NULL, "w", (cookie_io_functions_t){.write = write_unless_blocked});
  if (stream && setvbuf(stream, NULL, _IONBF, 0) == 0) stderr = stream;
}

void tidings_crash_use_json(void) { is_json = true; }

void tidings_crash_run_thread(void (*body)(void *), void *context) {
  // It lies at the top of the thread's own stack, and takes no memory until it is used.
  char spare_stack[SPARE_STACK_BYTES];
  stack_t before;
  sigaltstack(&(stack_t){.ss_sp = spare_stack, .ss_size = sizeof spare_stack}, &before);
  body(context);
  sigaltstack(&before, NULL);
}

void tidings_crash_begin_entry(uint16_t shard, uint64_t offset, int64_t milliseconds) {
  entry.shard = shard;
  entry.offset = offset;
  entry.milliseconds = milliseconds;
  entry.is_set = true;
}

void tidings_crash_end_entry(void) { entry.is_set = false; }
