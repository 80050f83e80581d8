/* A resource type in C: a file whose time a thread renews while the resource is online; it is alive as
 * long as the file is young. Build: cc -shared -fPIC -O2 -pthread -o
 * heartbeat_file.so heartbeat_file.c */
#include <errno.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "wolfpack_resource.h"

static const wolfpack_callbacks *host_calls;

struct wolfpack_resource {
    wolfpack_host host;
    char *path;
    unsigned age_max;
    pthread_t thread;
    int has_thread;
    atomic_int stop;
    pthread_mutex_t lock; /* terminate may come beside any other function */
};

static int32_t fail(wolfpack_resource *r, const char *what) {
    char why[256];
    snprintf(why, sizeof why, "%s %s: %s", what, r->path, strerror(errno));
    host_calls->explain(r->host, why);
    return WOLFPACK_FAILED;
}

static int beat(wolfpack_resource *r) {
    FILE *f = fopen(r->path, "w");
    if (!f)
        return -1;
    fprintf(f, "%ld\n", (long)time(NULL));
    return fclose(f);
}

static void *run(void *arg) {
    wolfpack_resource *r = arg;
    while (!atomic_load(&r->stop)) {
        if (beat(r) != 0) {
            /* Not at the next poll: now. */
            host_calls->set_status(r->host, WOLFPACK_FAILED, "the file cannot be written any more");
            return NULL;
        }
        usleep(100000);
    }
    return NULL;
}

static int32_t startup(const wolfpack_callbacks *callbacks) {
    /* Up to the last one that is used here: older monitors have no more. */
    if (callbacks->size < offsetof(wolfpack_callbacks, wait) + sizeof callbacks->wait)
        return WOLFPACK_FAILED;
    host_calls = callbacks;
    return WOLFPACK_OK;
}

static wolfpack_resource *open_resource(wolfpack_host host, const char *name) {
    wolfpack_resource *r = calloc(1, sizeof *r);
    (void)name;
    if (!r)
        return NULL;
    r->host = host;
    r->path = strdup(host_calls->property(host, "path"));
    r->age_max = (unsigned)atoi(host_calls->property(host, "age_max"));
    pthread_mutex_init(&r->lock, NULL);
    return r;
}

static void stop(wolfpack_resource *r) {
    pthread_mutex_lock(&r->lock);
    if (r->has_thread) {
        atomic_store(&r->stop, 1);
        pthread_join(r->thread, NULL);
        r->has_thread = 0;
    }
    unlink(r->path);
    pthread_mutex_unlock(&r->lock);
}

static void close_resource(wolfpack_resource *r) {
    stop(r);
    free(r->path);
    free(r);
}

static int32_t online(wolfpack_resource *r, int32_t mode) {
    int32_t result = WOLFPACK_OK;
    (void)mode;
    if (host_calls->authority_ms(r->host) == 0)
        return WOLFPACK_FAILED;
    pthread_mutex_lock(&r->lock);
    atomic_store(&r->stop, 0);
    if (beat(r) != 0)
        result = fail(r, "cannot write");
    else if (!r->has_thread && pthread_create(&r->thread, NULL, run, r) == 0)
        r->has_thread = 1;
    pthread_mutex_unlock(&r->lock);
    host_calls->log(r->host, WOLFPACK_LOG_INFO, "the heart beats");
    return result;
}

static int32_t end(wolfpack_resource *r) {
    stop(r);
    return WOLFPACK_OK;
}

static int32_t is_alive(wolfpack_resource *r) {
    struct stat s;
    if (stat(r->path, &s) != 0)
        return fail(r, "cannot examine");
    if (time(NULL) - s.st_mtime > (long)r->age_max) {
        host_calls->explain(r->host, "the file is too old");
        return WOLFPACK_FAILED;
    }
    return WOLFPACK_OK;
}

static const wolfpack_property properties[] = {
    {sizeof(wolfpack_property), WOLFPACK_PATH, "path", "The file.", NULL, NULL, 0, 0, WOLFPACK_REQUIRED | WOLFPACK_UNIQUE, 0},
    {sizeof(wolfpack_property), WOLFPACK_INTEGER, "age_max", "Seconds after which it is dead.", "10", NULL, 1, 3600, 0, 0},
};

static const wolfpack_type type = {
    .size = sizeof(wolfpack_type),
    .abi = WOLFPACK_RESOURCE_ABI,
    .name = "heartbeat-file",
    .doc = "A file whose time is renewed while the resource is online.",
    .version = "1.0",
    .properties = properties,
    .property_count = 2,
    .startup = startup,
    .open = open_resource,
    .close = close_resource,
    .online = online,
    .offline = end,
    .terminate = end,
    .is_alive = is_alive,
};

const wolfpack_type *wolfpack_resource_type(uint32_t abi) {
    return abi == WOLFPACK_RESOURCE_ABI ? &type : NULL;
}
