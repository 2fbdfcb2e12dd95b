/* A stand-in for NVIDIA's driver library, for `cargo xtask gpu-check`. It runs no kernel: it writes one line per call to
 * $STAND_IN_LOG, invents times in which tensor cores win, and answers every read with the self-test's result.
 *
 * It has the functions of the driver for CUDA 12.8, and a card of 8 GiB.
 *
 * $STAND_IN_CAPABILITY  the compute capability, such as 89
 * $STAND_IN_SMALL       if set, the card has half as many multiprocessors
 * $STAND_IN_FAULT       a file; once it exists and starts with `m`, allocations fail, and with `l`, the device is lost;
 *                       with `t`, allocations fail after the first read, which ends the self-test
 *
 * Name it libcuda.so. NVIDIA's compiler would load a libcuda.so.1 and crash on it. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { SUCCESS = 0, INVALID_VALUE = 1, OUT_OF_MEMORY = 2, INVALID_DEVICE = 101, LAUNCH_FAILED = 719 };
enum { PAGE = 4096, HOST_MEMORY = 1 };

/* `queued` counts the stream's work, and `awaited` is the count that the host last waited for. */
typedef struct { int number; long queued, awaited; } Stream;
typedef struct { Stream *stream; long queued; double time; } Event;
typedef struct { int has_tensor_cores; double milliseconds; char name[200]; } Kernel;
typedef struct { size_t x, y; int memory; void *host; uint64_t device; void *array; size_t pitch; } CopyEnd;
typedef struct { CopyEnd from, to; size_t width, height; } Copy2D;

static double now;
static Stream default_stream;
static _Atomic int has_read;

static void record(const char *format, ...) {
    static int file = -1;
    if (file < 0) file = open(getenv("STAND_IN_LOG"), O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0644);
    va_list values;
    va_start(values, format);
    vdprintf(file, format, values);
    va_end(values);
}

static int has_fault(char kind) {
    char found = 0;
    int file = getenv("STAND_IN_FAULT") ? open(getenv("STAND_IN_FAULT"), O_RDONLY) : -1;
    if (file < 0) return 0;
    if (read(file, &found, 1) != 1) found = 0;
    close(file);
    return found == kind;
}

static int health(void) { return has_fault('l') ? LAUNCH_FAILED : SUCCESS; }
static int capability(void) { return atoi(getenv("STAND_IN_CAPABILITY")); }

static int enqueue(Stream *stream) {
    stream = stream ?: &default_stream;
    stream->queued++;
    return stream->number;
}

/* Waiting for work that an earlier wait has covered returns at once on a real device, so it does not count. */
static int await(Stream *stream, long queued) {
    if (stream && queued > stream->awaited) {
        stream->awaited = queued;
        record("wait %d\n", stream->number);
    }
    return health();
}

/* The device and its context. */

#define SUCCEEDS(name) int name() { return SUCCESS; }
SUCCEEDS(cuInit) SUCCEEDS(cuCtxSetCurrent) SUCCEEDS(cuDevicePrimaryCtxRelease_v2) SUCCEEDS(cuFuncSetAttribute)
SUCCEEDS(cuModuleUnload) SUCCEEDS(cuStreamDestroy_v2) SUCCEEDS(cuStreamWaitEvent)

int cuDriverGetVersion(int *version) { *version = 12080; return SUCCESS; }
int cuDeviceGetCount(int *count) { *count = 1; return SUCCESS; }
int cuDeviceGet(int *device, int number) { *device = number; return number ? INVALID_DEVICE : SUCCESS; }
int cuDeviceGetName(char *name, int size) { snprintf(name, size, "stand-in"); return SUCCESS; }
int cuDeviceGetPCIBusId(char *address, int size) { snprintf(address, size, "0000:07:00.0"); return SUCCESS; }
int cuDeviceTotalMem_v2(size_t *bytes) { *bytes = 8ul << 30; return SUCCESS; }
int cuDevicePrimaryCtxRetain(void **context) { *context = &now; return SUCCESS; }
int cuGetErrorName(int error, const char **name) { *name = "CUDA_ERROR"; return SUCCESS; }

int cuGetErrorString(int error, const char **text) {
    *text = error == OUT_OF_MEMORY ? "out of memory" : "unspecified launch failure";
    return SUCCESS;
}

int cuDeviceGetAttribute(int *value, int attribute) {
    switch (attribute) {
    case 1: case 2: case 3: *value = 1024; break;                 /* threads in a block */
    case 4: *value = 64; break;
    case 5: *value = INT32_MAX; break;                            /* blocks in a grid */
    case 6: case 7: *value = 65535; break;
    case 10: *value = 32; break;                                  /* threads in a warp */
    case 16: *value = getenv("STAND_IN_SMALL") ? 64 : 128; break; /* multiprocessors */
    case 75: *value = capability() / 10; break;
    case 76: *value = capability() % 10; break;
    case 97: *value = capability() < 90 ? 101376 : 232448; break; /* shared memory of a block */
    default: *value = 1;
    }
    return SUCCESS;
}

/* Streams and events. */

int cuStreamCreate(Stream **stream) {
    static int streams;
    *stream = calloc(1, sizeof **stream);
    (*stream)->number = ++streams;
    return SUCCESS;
}

int cuStreamSynchronize(Stream *stream) { return await(stream, stream ? stream->queued : 0); }
int cuEventCreate(Event **event) { *event = calloc(1, sizeof **event); return health(); }
int cuEventDestroy_v2(Event *event) { free(event); return SUCCESS; }
int cuEventSynchronize(Event *event) { return await(event->stream, event->queued); }

int cuEventRecord(Event *event, Stream *stream) {
    *event = (Event){stream, stream ? stream->queued : 0, now};
    return health();
}

int cuEventElapsedTime(float *milliseconds, Event *start, Event *end) {
    *milliseconds = end->time - start->time + 0.001;
    return health();
}

/* Memory. Pages that nobody touches cost nothing. The first page holds the size. */

int cuMemAllocHost_v2(char **memory, size_t bytes) {
    char *pages = mmap(0, PAGE + bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (pages == MAP_FAILED) return OUT_OF_MEMORY;
    *(size_t *)pages = bytes;
    *memory = pages + PAGE;
    return SUCCESS;
}

int cuMemFreeHost(char *memory) { return munmap(memory - PAGE, PAGE + *(size_t *)(memory - PAGE)); }

int cuMemAlloc_v2(char **memory, size_t bytes) {
    if (has_fault('m') || (has_read && has_fault('t'))) return OUT_OF_MEMORY;
    record("allocate %zu\n", bytes);
    return cuMemAllocHost_v2(memory, bytes);
}

int cuMemFree_v2(char *memory) {
    record("free %zu\n", *(size_t *)(memory - PAGE));
    return cuMemFreeHost(memory);
}

int cuMemAllocAsync(char **memory, size_t bytes) { return cuMemAlloc_v2(memory, bytes); }
int cuMemFreeAsync(char *memory) { return cuMemFree_v2(memory); }

int cuMemcpyHtoDAsync_v2(void *to, void *from, size_t bytes, Stream *stream) {
    record("upload %d %zu\n", enqueue(stream), bytes);
    return health();
}

int cuMemcpyDtoDAsync_v2(void *to, void *from, size_t bytes, Stream *stream) {
    enqueue(stream);
    return health();
}

int cuMemcpyDtoHAsync_v2(float *to, void *from, size_t bytes, Stream *stream) {
    for (size_t index = 0; index < bytes / sizeof *to; index++) to[index] = 16;
    has_read = 1;
    record("read %d %zu\n", enqueue(stream), bytes);
    return health();
}

int cuMemcpy2DAsync_v2(Copy2D *copy, Stream *stream) {
    size_t bytes = copy->width * copy->height;
    if (copy->to.memory == HOST_MEMORY) return cuMemcpyDtoHAsync_v2(copy->to.host, 0, bytes, stream);
    return cuMemcpyHtoDAsync_v2(0, 0, bytes, stream);
}

/* The real driver refuses tensor maps that are not aligned to 16 bytes, and tuning relies on that. */
int cuTensorMapEncodeTiled(void *map, int type, unsigned rank, void *address, void *sizes, uint64_t *strides) {
    for (unsigned axis = 0; axis + 1 < rank; axis++)
        if (strides[axis] % 16) return INVALID_VALUE;
    return (uintptr_t)address % 16 ? INVALID_VALUE : SUCCESS;
}

int cuTensorMapEncodeIm2col(void *map, int type, unsigned rank, void *address, void *sizes, uint64_t *strides) {
    return cuTensorMapEncodeTiled(map, type, rank, address, sizes, strides);
}

/* Kernels. */

int cuModuleLoadData(Kernel **module, const char *ptx) {
    *module = calloc(1, sizeof **module);
    (*module)->has_tensor_cores = strstr(ptx, "mma.sync") || strstr(ptx, "mma_async");
    return health();
}

int cuModuleGetFunction(Kernel **function, Kernel *kernel, const char *name) {
    int multiplies = strstr(name, "conv") || strstr(name, "matmul");
    *function = kernel;
    record("load %s\n", name);
    snprintf(kernel->name, sizeof kernel->name, "%s", name);
    kernel->milliseconds = multiplies && !kernel->has_tensor_cores ? 0.03 : 0.02;
    if (strstr(name, "launch_overhead")) kernel->milliseconds = 0.5;
    return SUCCESS;
}

int cuLaunchKernel(Kernel *kernel, unsigned grid_x, unsigned grid_y, unsigned grid_z, unsigned block_x,
                   unsigned block_y, unsigned block_z, unsigned shared_bytes, Stream *stream) {
    /* Tuning stops at a kernel near the device's peak, which it measures by the host's clock. A low one keeps it short. */
    if (strstr(kernel->name, "throughput")) usleep(25000);
    now += kernel->milliseconds;
    record("launch %d %d %s\n", enqueue(stream), kernel->has_tensor_cores, kernel->name);
    return health();
}
