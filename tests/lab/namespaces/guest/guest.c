/*
 * The guest of the tests of virtual machines. It has no operating system, so it also boots in moments on
 * an emulated host.
 *
 * It serves one TCP connection on any port of 10.77.0.90. For each byte that it receives it reads its last
 * block, writes and flushes the next one, and answers with a struct answer. It obeys the power button.
 * Devices: an IDE disk, and an NE2000 in PCI slot 3.
 */
typedef unsigned char u8;
typedef unsigned short u16;
typedef unsigned int u32;

__asm__(".long 0x1badb002, 0, -0x1badb002\n" /* Multiboot */
        ".globl _start\n_start: mov $0x80000, %esp; call main\n"
        "tick: push %eax; mov $0x20, %al; out %al, $0x20; pop %eax; iret\n");
extern char tick[];

static void out8(u16 port, u8 v) { __asm__ volatile("outb %0, %1" ::"a"(v), "d"(port)); }
static void out16(u16 port, u16 v) { __asm__ volatile("outw %0, %1" ::"a"(v), "d"(port)); }
static void out32(u16 port, u32 v) { __asm__ volatile("outl %0, %1" ::"a"(v), "d"(port)); }
static u8 in8(u16 port) { u8 v; __asm__ volatile("inb %1, %0" : "=a"(v) : "d"(port)); return v; }
static u16 in16(u16 port) { u16 v; __asm__ volatile("inw %1, %0" : "=a"(v) : "d"(port)); return v; }
static u32 in32(u16 port) { u32 v; __asm__ volatile("inl %1, %0" : "=a"(v) : "d"(port)); return v; }
static void rest(void) { __asm__ volatile("sti; hlt"); }

static struct answer {
    u32 boots, blocks;
    /* Blocks that were not as it had left them, and requests that the disk has failed. */
    u32 errors;
} state;

/* ---- The disk: a ring of blocks, each with its number, the boot that wrote it, and a checksum. */
enum { IDE = 0x1f0, READ = 0x20, WRITE = 0x30, FLUSH = 0xe7, RING = 32, WORDS = 128 };
static u32 block[WORDS];

static void await_disk(void) {
    while (in8(IDE + 7) & 0x80) rest();
    state.errors += in8(IDE + 7) & 1;
}

static void disk(u8 command, u32 number) {
    const u8 registers[] = {1, number % RING, 0, 0, 0xe0, command};
    for (int i = 0; i < 6; i++) out8(IDE + 2 + i, registers[i]);
    await_disk();
    for (int i = 0; i < WORDS && command == READ; i++) block[i] = in32(IDE);
    for (int i = 0; i < WORDS && command == WRITE; i++) out32(IDE, block[i]);
    await_disk();
}

static u32 checksum(void) {
    u32 sum = 0;
    for (int i = 0; i < WORDS - 1; i++) sum = sum * 31 + block[i];
    return sum;
}

static void load(u32 number) {
    disk(READ, number);
    state.errors += block[WORDS - 1] != checksum();
}

static void append(void) {
    load(state.blocks);
    state.errors += block[0] != state.blocks;
    /* A second guest, or a newer one than this memory, would have written here. */
    load(++state.blocks);
    state.errors += block[0] >= state.blocks;
    for (int i = 0; i < WORDS; i++) block[i] = state.blocks * (i + 1);
    block[1] = state.boots;
    block[WORDS - 1] = checksum();
    disk(WRITE, state.blocks);
    disk(FLUSH, 0);
}

/* ---- The network card. Its memory has pages of 256 bytes. */
enum { SEND_PAGE = 0x40, FIRST_PAGE = 0x46, END_PAGE = 0x80, DMA_READ = 0x0a, DMA_WRITE = 0x12 };
static const u8 mac[] = {0x52, 0x54, 0, 0, 0, 0x90}, address[] = {10, 77, 0, 90};
static u16 card;
static u8 frame[96];

static void dma(u8 direction, u8 page, u8 length) {
    const u8 registers[] = {0, page, length, 0};
    for (int i = 0; i < 4; i++) out8(card + 8 + i, registers[i]);
    out8(card, direction);
}

static void send(u8 length) {
    dma(DMA_WRITE, SEND_PAGE, length);
    for (int i = 0; i < length; i++) out8(card + 16, i < 6 ? frame[i + 6] : i < 12 ? mac[i - 6] : frame[i]);
    out8(card + 4, SEND_PAGE), out8(card + 5, length), out8(card, 0x26);
}

static int receive(void) {
    out8(card, 0x62);
    u8 newest = in8(card + 7), header[4];
    out8(card, 0x22);
    if (newest == in8(card + 3)) return 0;
    dma(DMA_READ, in8(card + 3), sizeof header + sizeof frame);
    for (u32 i = 0; i < sizeof header; i++) header[i] = in8(card + 16);
    for (u32 i = 0; i < sizeof frame; i++) frame[i] = in8(card + 16);
    out8(card + 3, header[1]);
    return 1;
}

/* ---- ARP and TCP. Each answer is made in place from its question, and only the client retransmits. */
enum { ARP = 14, IP = 14, TCP = 34, DATA = 54, SYN = 2, RST = 4, ACK = 16 };

static u32 get(int at, int bytes) { return bytes ? get(at, bytes - 1) << 8 | frame[at + bytes - 1] : 0; }
static void put(int at, int bytes, u32 v) { while (bytes--) frame[at + bytes] = v, v >>= 8; }
static void copy(int at, const u8 *from, int bytes) { while (bytes--) frame[at++] = *from++; }
static int is_mine(int at) { return *(u32 *)&frame[at] == *(const u32 *)address; }

static void seal(int at, int from, int to, u32 sum) {
    for (put(at, 2, 0); from < to; from += 2) sum += get(from, 2);
    put(at, 2, ~(sum % 0xffff));
}

static void answer_arp(void) {
    put(ARP + 6, 2, 2), copy(ARP + 18, frame + ARP + 8, 10), copy(ARP + 8, mac, 6), copy(ARP + 14, address, 4);
    send(60);
}

static void answer_tcp(void) {
    static u32 expected, client;
    u32 sequence = get(TCP + 4, 4), port = get(TCP, 2), flags = ACK, end = DATA;
    if (frame[TCP + 13] & SYN) {
        client = port, expected = sequence + 1, flags |= SYN;
    } else if (get(IP + 2, 2) == DATA - IP) {
        return;
    } else if (port != client) {
        flags = RST;
    } else {
        if (sequence == expected) append(), expected++;
        copy(DATA, (u8 *)&state, sizeof state), end += sizeof state;
    }
    put(TCP, 2, get(TCP + 2, 2)), put(TCP + 2, 2, port);
    put(TCP + 4, 4, get(TCP + 8, 4)), put(TCP + 8, 4, sequence + 1), put(TCP + 12, 2, 0x5000 | flags);
    put(IP + 2, 2, end - IP), copy(IP + 16, frame + IP + 12, 4), copy(IP + 12, address, 4);
    seal(IP + 10, IP, TCP, 0), seal(TCP + 16, IP + 12, end, 6 + end - TCP);
    send(end);
}

/* ---- The machine. A timer of 200 Hz ends each rest. */
enum { POWER = 0x600, BUTTON = 0x100 };

static void start_devices(void) {
    static const unsigned long long segments[] = {0, 0x00cf9b000000ffff, 0x00cf93000000ffff};
    static u16 gates[16][4];
    for (int i = 0; i < 16; i++)
        gates[i][0] = (u32)tick, gates[i][1] = 8, gates[i][2] = 0x8e00, gates[i][3] = (u32)tick >> 16;
    struct __attribute__((packed)) { u16 limit; const void *base; } gdt = {23, segments}, idt = {127, gates};
    __asm__ volatile("lgdt %0; lidt %1" ::"m"(gdt), "m"(idt) : "memory");
    out8(0x21, 0xfe), out8(0x43, 0x34), out8(0x40, 5966 & 0xff), out8(0x40, 5966 >> 8);
    out16(POWER + 2, BUTTON);

    out32(0xcf8, 0x80000000 | 3 << 11 | 0x10);
    card = in32(0xcfc) & ~3;
    out8(card, 0x61), out8(card + 7, FIRST_PAGE);
    /* QEMU takes the address from the card's first bytes. Register 12 lets broadcasts in. */
    out8(card, 0x21), out8(card + 14, 0x48), out8(card + 12, 4);
    out8(card + 1, FIRST_PAGE), out8(card + 2, END_PAGE), out8(card + 3, FIRST_PAGE), out8(card, 0x22);
}

int main(void) {
    start_devices();
    for (u32 i = 0; i < RING; i++) {
        load(i);
        if (block[0] > state.blocks) state.blocks = block[0], state.boots = block[1];
    }
    state.boots++;
    append();
    /* Switches learn where it is. */
    put(6, 4, ~0), put(10, 4, 0xffff0806), put(ARP, 4, 0x00010800), put(ARP + 4, 2, 0x0604);
    answer_arp();
    for (;;) {
        if (in16(POWER) & BUTTON) out16(POWER + 4, 0x2000);
        if (!receive()) rest();
        else if (get(12, 2) == 0x0806 && get(ARP + 6, 2) == 1 && is_mine(ARP + 24)) answer_arp();
        else if (get(12, 2) == 0x0800 && frame[IP + 9] == 6 && is_mine(IP + 16)) answer_tcp();
    }
}
