/* Writes the result of each call of NVIDIA's real compiler to $STAND_IN_LOG, with a hash of the source, and keeps the
 * source beside it. It is linked against that library, REAL_COMPILER, which provides every other function. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>

static __thread unsigned long source_hash;

int nvrtcCreateProgram(void *program, const char *source, const char *name, int count, void *headers, void *names) {
    typeof(nvrtcCreateProgram) *create = dlsym(dlopen(REAL_COMPILER, RTLD_NOW), "nvrtcCreateProgram");
    source_hash = 0;
    for (const char *letter = source; *letter; letter++) source_hash = source_hash * 1000003 + *letter;
    char path[4096];
    snprintf(path, sizeof path, "%s.%016lx.cu", getenv("STAND_IN_LOG"), source_hash);
    FILE *copy = fopen(path, "w");
    fputs(source, copy);
    fclose(copy);
    return create(program, source, name, count, headers, names);
}

int nvrtcCompileProgram(void *program, int count, const char **options) {
    int (*compile)(void *, int, const char **) = dlsym(dlopen(REAL_COMPILER, RTLD_NOW), "nvrtcCompileProgram");
    int status = compile(program, count, options);
    FILE *log = fopen(getenv("STAND_IN_LOG"), "a");
    fprintf(log, "compile %d %016lx\n", status, source_hash);
    fclose(log);
    return status;
}
