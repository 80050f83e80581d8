/* Everything that a resource type must not do, by the property `sin` in the function `where`. For
 * tests of what the cluster says to it. With -DLIE_... it lies before it is even asked. */
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "wolfpack_resource.h"

static const wolfpack_callbacks *host_calls;

struct wolfpack_resource {
    wolfpack_host host;
    char sin[32];
    char where[32];
};

static void *late(void *arg) {
    wolfpack_host host = (wolfpack_host)(uintptr_t)arg;
    for (int i = 0; i < 100; i++) {
        usleep(5000);
        host_calls->set_status(host, WOLFPACK_OK, "");
        host_calls->property(host, "sin");
        host_calls->log(host, WOLFPACK_LOG_INFO, "still here");
    }
    return NULL;
}

static void *soon(void *arg) {
    usleep(20000);
    host_calls->set_status((wolfpack_host)(uintptr_t)arg, WOLFPACK_OK, "");
    return NULL;
}

static void *wild(void *arg) {
    /* What was freed, and what is not ours. */
    char *heap = malloc(64);
    (void)arg;
    free(heap);
    for (int i = 0; i < 1 << 20; i++)
        heap[i] = 0x5a;
    free(heap);
    abort();
}

static int32_t commit(wolfpack_resource *r, const char *where) {
    if (strcmp(r->where, where) != 0)
        return WOLFPACK_OK;
    if (strcmp(r->sin, "crash") == 0)
        *(volatile int *)8 = 1;
    if (strcmp(r->sin, "hang") == 0)
        for (;;)
            pause();
    if (strcmp(r->sin, "corrupt") == 0)
        wild(NULL);
    if (strcmp(r->sin, "exit") == 0)
        exit(3);
    if (strcmp(r->sin, "leak") == 0)
        while (open("/dev/null", O_RDONLY) >= 0)
            ;
    if (strcmp(r->sin, "fork") == 0)
        for (int i = 0; i < 200; i++)
            if (fork() == 0)
                for (;;)
                    pause();
    if (strcmp(r->sin, "nonsense") == 0)
        return 77;
    if (strcmp(r->sin, "pending") == 0)
        return WOLFPACK_PENDING;
    if (strcmp(r->sin, "soon") == 0) {
        pthread_t thread;
        pthread_create(&thread, NULL, soon, (void *)(uintptr_t)r->host);
        return WOLFPACK_PENDING;
    }
    if (strcmp(r->sin, "text") == 0) {
        host_calls->explain(r->host, (const char *)16);
        return WOLFPACK_FAILED;
    }
    if (strcmp(r->sin, "late") == 0) {
        pthread_t thread;
        pthread_create(&thread, NULL, late, (void *)(uintptr_t)r->host);
    }
    return WOLFPACK_OK;
}

static int32_t startup(const wolfpack_callbacks *callbacks) {
    host_calls = callbacks;
#ifdef CRASH_STARTUP
    *(volatile int *)8 = 1;
#endif
#ifdef FAIL_STARTUP
    return WOLFPACK_FAILED;
#endif
    return WOLFPACK_OK;
}

static wolfpack_resource *open_resource(wolfpack_host host, const char *name) {
    wolfpack_resource *r = calloc(1, sizeof *r);
    const char *sin = host_calls->property(host, "sin"), *where = host_calls->property(host, "where");
    (void)name;
    r->host = host;
    snprintf(r->sin, sizeof r->sin, "%s", sin ? sin : "");
    snprintf(r->where, sizeof r->where, "%s", where ? where : "");
    commit(r, "open");
    return r;
}

static void close_resource(wolfpack_resource *r) {
    commit(r, "close");
    free(r);
}

/* What only one may have, and only who is virtuous enough to be `soon` takes. */
static int taken;

static int32_t arbitrate(wolfpack_resource *r) {
    if (strcmp(r->sin, "soon") != 0)
        return WOLFPACK_OK;
    if (taken) {
        host_calls->explain(r->host, "it was not released");
        return WOLFPACK_FAILED;
    }
    taken = 1;
    return WOLFPACK_OK;
}

static int32_t release(wolfpack_resource *r) {
    if (strcmp(r->sin, "soon") == 0)
        taken = 0;
    return WOLFPACK_OK;
}

static int32_t online(wolfpack_resource *r, int32_t mode) {
    (void)mode;
    if (strcmp(r->sin, "blab") == 0) {
        char text[64];
        snprintf(text, sizeof text, "%s is refused", r->where);
        host_calls->log(r->host, WOLFPACK_LOG_WARNING, text);
        host_calls->explain(r->host, text);
        return WOLFPACK_FAILED;
    }
    return commit(r, "online");
}
static int32_t offline(wolfpack_resource *r) { return commit(r, "offline"); }
static int32_t terminate(wolfpack_resource *r) { return commit(r, "terminate"); }
static int32_t looks_alive(wolfpack_resource *r) { return commit(r, "looks_alive"); }
static int32_t is_alive(wolfpack_resource *r) { return commit(r, "is_alive"); }

static const wolfpack_property properties[] = {
#ifdef LIE_PROPERTY_SIZE
    {8,
#else
    {sizeof(wolfpack_property),
#endif
     WOLFPACK_TEXT, "sin", "What.", "", NULL, 0, 0, 0, 0},
    {sizeof(wolfpack_property), WOLFPACK_TEXT, "where", "In which function.", "", NULL, 0, 0, 0, 0},
};

static const wolfpack_type type = {
#ifdef LIE_SIZE
    .size = 1000000,
#else
    .size = sizeof(wolfpack_type),
#endif
#ifdef LIE_ABI
    .abi = 99,
#else
    .abi = WOLFPACK_RESOURCE_ABI,
#endif
#ifdef LIE_NAME
    .name = (const char *)16,
#elif defined BAD_NAME
    .name = "no name\377",
#else
    .name = "bad",
#endif
    .doc = "Sins.",
#ifdef LIE_POINTER
    .properties = (const wolfpack_property *)0x7000000000,
#else
    .properties = properties,
#endif
#ifdef LIE_COUNT
    .property_count = 4000000000u,
#else
    .property_count = 2,
#endif
    .startup = startup,
    .open = open_resource,
    .close = close_resource,
    .online = online,
    .offline = offline,
#ifndef NO_TERMINATE
    .terminate = terminate,
#endif
    .looks_alive = looks_alive,
    .is_alive = is_alive,
    .arbitrate = arbitrate,
    .release = release,
};

#ifdef NO_ENTRY
const wolfpack_type *something_else(uint32_t abi) {
#else
const wolfpack_type *wolfpack_resource_type(uint32_t abi) {
#endif
#ifdef OLD
    return abi == 0 ? &type : NULL;
#else
    (void)abi;
    return &type;
#endif
}
