/* wolfpack_resource.h - how to write a resource type for Wolfpack ("resource DLL").
 *
 * A plug-in is a shared object in /usr/lib/wolfpack/resources/, owned by root and writable by nobody
 * else. It exports one function, wolfpack_resource_type(). A resource monitor (never the cluster
 * service) loads it, and calls the functions of the table that it returns. See docs/plugins.md.
 *
 * Rules
 *  - Functions of one resource are never called two at a time, except `terminate`, which may be
 *    called at any time, also while another function of the same resource is under way: that one
 *    shall then return soon. Functions of different resources are called at the same time.
 *  - A function shall return within 300 ms, or do the rest elsewhere and return WOLFPACK_PENDING
 *    (online and offline only); set_status() then says how it ended. One that takes longer costs a
 *    thread; one that does not return at all costs its monitor: it is replaced, and your type and
 *    function are named in the event log.
 *  - What crashes is named likewise. Other resources go on: a registered type has a monitor of its own.
 *  - Nothing may run that the node has no right to run: authority_ms() is above zero before every act
 *    that starts something. The guard ends all descendants of the monitor when the right is lost.
 *  - Strings are UTF-8 and end with NUL. What you give is copied before your function returns; what
 *    you are given by property() stays until `close` returns.
 *  - Sizes come first in every structure, so that later versions can add to its end.
 */
#ifndef WOLFPACK_RESOURCE_H
#define WOLFPACK_RESOURCE_H

#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/* The version of everything below. Another number is another language. */
#define WOLFPACK_RESOURCE_ABI 1u

/* The monitor's name for a resource. A number, never a pointer: an old one is recognised. */
typedef uint64_t wolfpack_host;

/* Yours: whatever `open` returns. */
typedef struct wolfpack_resource wolfpack_resource;

/* What functions return, and what set_status() takes. */
#define WOLFPACK_OK 0
#define WOLFPACK_PENDING 1
#define WOLFPACK_FAILED 2
/* Only from looks_alive and is_alive: it answers with an error, or could not be asked. Both only
 * warn, with the same reason as a failure. Releases before 0.3.0 take them for failures. */
#define WOLFPACK_UNWELL 3
#define WOLFPACK_CANNOT_TELL 4

/* Instead of the length of a text. */
#define WOLFPACK_NONE (-1)    /* there is none */
#define WOLFPACK_UNKNOWN (-2) /* the cluster service has not answered; explain() was called with the reason */

/* How `online` is meant. */
#define WOLFPACK_ONLINE_START 0   /* start it */
#define WOLFPACK_ONLINE_PROBE 1   /* start it; nothing proves that no other machine uses it */
#define WOLFPACK_ONLINE_RESTORE 2 /* its monitor died: attach to what still runs, else start it */

/* Levels of log(). */
#define WOLFPACK_LOG_ERROR 1
#define WOLFPACK_LOG_WARNING 2
#define WOLFPACK_LOG_INFO 3
#define WOLFPACK_LOG_DEBUG 4

/* Kinds of values of a property. */
#define WOLFPACK_TEXT 0
#define WOLFPACK_INTEGER 1 /* min to max */
#define WOLFPACK_BYTES 2   /* min to max; K, M, G, T allowed */
#define WOLFPACK_BOOLEAN 3 /* true or false */
#define WOLFPACK_CHOICE 4  /* one of `choices` */
#define WOLFPACK_PATH 5    /* absolute */

/* Flags of a property. */
#define WOLFPACK_REQUIRED 1u
/* No two resources of the type have the same value. */
#define WOLFPACK_UNIQUE 2u
/* The IP address that a resource brings to its node, with or without its prefix length. No other resource
 * of any type can have it, and others can depend on it as on an ip-address. One property at most. */
#define WOLFPACK_ADDRESS 4u

/* Flags of a type. They, and those of properties but WOLFPACK_REQUIRED, need functional level 2 ('wolfpack
 * cluster upgrade'). Older releases ignore them. */
/* Another daemon does the work, which continues if the monitor dies. A lost node must then be fenced, evicted or
 * back before the group starts elsewhere. A resource can differ by its property runs_outside. */
#define WOLFPACK_RUNS_OUTSIDE 1u
/* property("ip_addresses") has the addresses of the resources on which it depends, separated by blanks. */
#define WOLFPACK_TAKES_ADDRESSES 2u

/* Codes of resource_control. */
#define WOLFPACK_CONTROL_ANNOUNCE 1u /* the cluster's members have changed: say again that it is here */
/* From here on the plug-in's own, sent by 'wolfpack resource control'. `in` and `out` are text without a final zero.
 * For a code that it does not know it calls explain and returns WOLFPACK_FAILED; the resource stays online. */
#define WOLFPACK_CONTROL_OWN 1000u

typedef struct wolfpack_property {
    uint32_t size; /* sizeof(wolfpack_property) */
    uint32_t kind;
    const char *name;
    const char *doc;      /* one sentence */
    const char *fallback; /* what holds where it is not given; NULL: nothing */
    const char *choices;  /* words separated by '|'; NULL for other kinds */
    int64_t min;
    int64_t max;
    uint32_t flags;
    uint32_t reserved; /* 0 */
} wolfpack_property;

/* What the monitor does for you. Any thread may call these at any time. */
typedef struct wolfpack_callbacks {
    uint32_t size;
    uint32_t abi;
    void (*log)(wolfpack_host host, int32_t level, const char *text);
    /* After WOLFPACK_PENDING: WOLFPACK_OK or WOLFPACK_FAILED with the reason. While online:
     * WOLFPACK_FAILED says that the resource has failed, without waiting for a poll. */
    void (*set_status)(wolfpack_host host, int32_t status, const char *why);
    /* The reason for the WOLFPACK_FAILED that the function under way is about to return. */
    void (*explain)(wolfpack_host host, const char *why);
    /* The value of a property, or its default; NULL: neither. */
    const char *(*property)(wolfpack_host host, const char *name);
    /* How long the node may still run anything, in milliseconds; 0: it may not. */
    uint64_t (*authority_ms)(wolfpack_host host);
    /* Waits; 0: it waited so long; 1: end what you do (terminate was called, or no authority). */
    int32_t (*wait)(wolfpack_host host, uint32_t ms);

    /* The next three ask the cluster service, which takes
     * milliseconds, and many seconds while the cluster regroups: do not call them in `terminate`. Those with `out`
     * write there like snprintf, and return the length of the whole text, WOLFPACK_NONE or WOLFPACK_UNKNOWN. */

    /* A value that the resource keeps in the cluster database. */
    int32_t (*get_value)(wolfpack_host host, const char *name, char *out, uint32_t out_size);
    /* Keeps a text of at most 64 KiB; NULL deletes it. WOLFPACK_OK: all members have it. After WOLFPACK_FAILED it may
     * still be written. */
    int32_t (*set_value)(wolfpack_host host, const char *name, const char *value);
    /* A property as it is set for the resource on which this one depends, counted from 0. The property NULL is that
     * resource's name, and "type" its type. */
    int32_t (*dependency)(wolfpack_host host, uint32_t index, const char *property, char *out,
                          uint32_t out_size);
    /* Its load, in the unit of its weight; counts from the next check on. */
    void (*report_load)(wolfpack_host host, uint32_t load);
} wolfpack_callbacks;

typedef struct wolfpack_type {
    uint32_t size; /* sizeof(wolfpack_type) */
    uint32_t abi;  /* WOLFPACK_RESOURCE_ABI */
    const char *name;    /* letters, digits, '-', '_', '.' */
    const char *doc;     /* one sentence */
    const char *version; /* of your plug-in, for people */
    const wolfpack_property *properties;
    uint32_t property_count;
    uint32_t flags;       /* of a type, or 0 */
    const char *requires; /* types of which a resource must depend on one each, separated by '|'; or NULL */
    /* Default policies; 0: those of the cluster. */
    uint32_t looks_alive_ms;
    uint32_t is_alive_ms;
    uint32_t pending_timeout_ms;
    uint32_t restart_threshold;
    uint32_t restart_period_ms;
    uint32_t restart_delay_ms;

    /* Once per monitor, before all others; the callbacks stay for ever. Optional. */
    int32_t (*startup)(const wolfpack_callbacks *callbacks);
    /* A resource is to be known; NULL: refused (explain()). Nothing is started here. */
    wolfpack_resource *(*open)(wolfpack_host host, const char *name);
    /* It is known no more: free it. */
    void (*close)(wolfpack_resource *resource);
    int32_t (*online)(wolfpack_resource *resource, int32_t mode);
    int32_t (*offline)(wolfpack_resource *resource);
    /* End it at once, whatever it does. */
    int32_t (*terminate)(wolfpack_resource *resource);
    /* Cheap check, often. Optional: as is_alive. */
    int32_t (*looks_alive)(wolfpack_resource *resource);
    /* Thorough check. */
    int32_t (*is_alive)(wolfpack_resource *resource);
    /* Takes what `online` needs exclusively, before it; gives it back, after offline or terminate.
     * Optional, together. */
    int32_t (*arbitrate)(wolfpack_resource *resource);
    int32_t (*release)(wolfpack_resource *resource);
    /* Optional. `out_length` is zero when it is called. */
    int32_t (*resource_control)(wolfpack_resource *resource, uint32_t code, const void *in,
                                uint32_t in_length, void *out, uint32_t out_size,
                                uint32_t *out_length);
    /* Optional; this version of the cluster calls it with no code. */
    int32_t (*resource_type_control)(uint32_t code, const void *in, uint32_t in_length, void *out,
                                     uint32_t out_size, uint32_t *out_length);
} wolfpack_type;

/* The one function that a plug-in exports. `abi` is what the monitor speaks; NULL: you do not. The
 * table stays for ever. */
const wolfpack_type *wolfpack_resource_type(uint32_t abi);

#ifdef __cplusplus
}
#endif
#endif
