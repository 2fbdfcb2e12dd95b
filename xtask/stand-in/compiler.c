/* Writes the result of each call of NVIDIA's real compiler to $STAND_IN_LOG. It is linked against that library, which
 * provides every other function. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>

int nvrtcCompileProgram(void *program, int count, const char **options) {
    int (*compile)(void *, int, const char **) = dlsym(dlopen("libnvrtc.so.13", RTLD_NOW), "nvrtcCompileProgram");
    int status = compile(program, count, options);
    FILE *log = fopen(getenv("STAND_IN_LOG"), "a");
    fprintf(log, "compile %d\n", status);
    fclose(log);
    return status;
}
