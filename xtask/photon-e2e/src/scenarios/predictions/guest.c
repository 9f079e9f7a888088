// A guest without an operating system, which boots in a fraction of a second and idles with little CPU.
//
// Twice a second it increments a counter on its disk, and prints "BOOTS WRITES" on its console. It answers ARP,
// and any TCP request with an HTTP 200. It runs in real mode, and reaches its e1000 card only because QEMU's
// emulator does not check segment limits.

#include <stdint.h>

// The boot sector loads the rest of the program behind itself.
__asm__(".globl _start\n"
        "_start: xor %ax, %ax\n"
        "mov %ax, %ds\n"
        "mov %ax, %es\n"
        "mov %ax, %ss\n"
        "mov $0x7000, %esp\n"
        "mov $0x0210, %ax\n"
        "mov $0x7e00, %bx\n"
        "mov $2, %cx\n"
        "mov $0x80, %dx\n"
        "int $0x13\n"
        "ljmp $0, $run\n"
        ".org 510\n"
        ".word 0xaa55\n");

enum { DISK_READ = 0x0201, DISK_WRITE = 0x0301, STATE_SECTOR = 32, TICKS_PER_WRITE = 9 };
enum { SERIAL = 0x3f8, PCI_ADDRESS = 0xcf8, PCI_DATA = 0xcfc, E1000_ID = 0x100e8086 };
// Indexes of the card's registers, and of a ring's registers from its first.
enum { RCTL = 0x40, TCTL = 0x100, RX_RING = 0xa00, TX_RING = 0xe00, MAC = 0x1500, RING_BYTES = 2, RING_TAIL = 6 };
enum { RING_SLOTS = 64, BUFFERS = 0x10000, BUFFER_BYTES = 2048 };
enum { ETHERNET_BYTES = 14, ARP_BYTES = 28, IP_BYTES = 20, TCP_BYTES = 20, PROTOCOL_TCP = 6 };
enum { FIN = 1, SYN = 2, ACK = 16 };

struct descriptor {
    uint64_t address;
    uint16_t length;
    uint8_t checksum_offset;
    uint8_t command;
    uint32_t status;
};

static const char RESPONSE[] = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 5\r\n\r\nguest";
static volatile struct descriptor rx_ring[RING_SLOTS] __attribute__((aligned(16)));
static volatile struct descriptor tx_ring[RING_SLOTS] __attribute__((aligned(16)));
static volatile uint32_t *card;
static struct {
    uint32_t boots;
    uint32_t writes;
    uint8_t padding[504];
} state;

static void put_char(char value) { __asm__ volatile("outb %0, %w1" ::"a"(value), "d"(SERIAL)); }

static void put_number(uint32_t value) {
    if (value >= 10) put_number(value / 10);
    put_char('0' + value % 10);
}

// Returns whether the BIOS has read or written `state`.
static int transfer_state(uint16_t call) {
    __asm__ volatile("int $0x13" : "+a"(call) : "b"(&state), "c"(STATE_SECTOR), "d"(0x80) : "memory", "cc");
    return call >> 8 == 0;
}

static void write_port(uint16_t port, uint32_t value) { __asm__ volatile("outl %0, %1" ::"a"(value), "d"(port)); }

static uint32_t read_pci(uint32_t address) {
    uint32_t value;
    write_port(PCI_ADDRESS, address);
    __asm__ volatile("inl %w1, %0" : "=a"(value) : "d"(PCI_DATA));
    return value;
}

static void start_card(void) {
    uint32_t device = 1u << 31;
    while (read_pci(device) != E1000_ID) device += 1 << 11;
    card = (uint32_t *)(read_pci(device + 16) & ~15);
    write_port(PCI_ADDRESS, device + 4);
    write_port(PCI_DATA, 6); // Memory access and bus mastering.
    for (int slot = 0; slot < RING_SLOTS; slot++) rx_ring[slot].address = BUFFERS + slot * BUFFER_BYTES;
    card[RX_RING] = (uint32_t)rx_ring;
    card[RX_RING + RING_BYTES] = sizeof rx_ring;
    card[RX_RING + RING_TAIL] = RING_SLOTS - 1;
    card[TX_RING] = (uint32_t)tx_ring;
    card[TX_RING + RING_BYTES] = sizeof tx_ring;
    card[RCTL] = 0x8002; // Enabled, with broadcasts.
    card[TCTL] = 0xa;    // Enabled, with padding.
}

static uint32_t load(const uint8_t *field, int bytes) {
    uint32_t value = 0;
    while (bytes--) value = value << 8 | *field++;
    return value;
}

static void store(uint8_t *field, int bytes, uint32_t value) {
    for (; bytes--; value >>= 8) field[bytes] = value;
}

static void copy(uint8_t *target, const void *source, int bytes) {
    while (bytes--) target[bytes] = ((const uint8_t *)source)[bytes];
}

// Exchanges a source field with the destination field that follows it.
static void swap(uint8_t *field, int bytes) {
    uint8_t first[10];
    copy(first, field, bytes);
    copy(field, field + bytes, bytes);
    copy(field + bytes, first, bytes);
}

static void store_mac(uint8_t *field) {
    uint32_t mac[] = {card[MAC], card[MAC + 1]};
    copy(field, mac, 6);
}

static void store_checksum(uint8_t *field, const uint8_t *data, int bytes, uint32_t sum) {
    store(field, 2, 0);
    for (int index = 0; index < bytes; index++) sum += data[index] << (index % 2 ? 0 : 8);
    while (sum >> 16) sum = (sum & 0xffff) + (sum >> 16);
    store(field, 2, ~sum);
}

// These turn a packet into its reply, and return the reply's length, or 0.
static int answer_arp(uint8_t *arp) {
    if (load(arp + 6, 2) != 1) return 0;
    store(arp + 6, 2, 2);
    swap(arp + 8, 10);
    store_mac(arp + 8);
    return ARP_BYTES;
}

// No connection state is needed, because the client's acknowledgement is the next sequence number.
static int answer_tcp(uint8_t *ip) {
    uint8_t *tcp = ip + IP_BYTES;
    int request_bytes = load(ip + 2, 2) - IP_BYTES - (tcp[12] >> 4) * 4;
    int flags = tcp[13] & (SYN | FIN);
    if (ip[9] != PROTOCOL_TCP || (!flags && !request_bytes)) return 0;
    int response_bytes = request_bytes ? sizeof RESPONSE - 1 : 0;
    int segment_bytes = TCP_BYTES + response_bytes;
    swap(ip + 12, 4);
    store(ip + 2, 2, IP_BYTES + segment_bytes);
    store_checksum(ip + 10, ip, IP_BYTES, 0);
    swap(tcp, 2);
    swap(tcp + 4, 4);
    store(tcp + 8, 4, load(tcp + 8, 4) + request_bytes + (flags != 0));
    store(tcp + 12, 2, TCP_BYTES / 4 << 12 | ACK | flags);
    copy(tcp + TCP_BYTES, RESPONSE, response_bytes);
    store_checksum(tcp + 16, ip + 12, 8 + segment_bytes, PROTOCOL_TCP + segment_bytes);
    return IP_BYTES + segment_bytes;
}

static void answer_frame(uint8_t *frame) {
    static int slot;
    int bytes = 0;
    if (load(frame + 12, 2) == 0x806) bytes = answer_arp(frame + ETHERNET_BYTES);
    if (load(frame + 12, 2) == 0x800) bytes = answer_tcp(frame + ETHERNET_BYTES);
    if (!bytes) return;
    swap(frame, 6);
    store_mac(frame + 6);
    tx_ring[slot].address = (uint32_t)frame;
    tx_ring[slot].length = ETHERNET_BYTES + bytes;
    tx_ring[slot].command = 3; // The end of a packet, which needs a CRC.
    slot = (slot + 1) % RING_SLOTS;
    card[TX_RING + RING_TAIL] = slot;
}

static void poll_card(void) {
    static int slot;
    for (; rx_ring[slot].status; slot = (slot + 1) % RING_SLOTS) {
        answer_frame((uint8_t *)BUFFERS + slot * BUFFER_BYTES);
        rx_ring[slot].status = 0;
        card[RX_RING + RING_TAIL] = slot;
    }
}

void run(void) {
    while (!transfer_state(DISK_READ)) continue;
    state.boots++;
    start_card();
    for (;;) {
        state.writes++;
        if (transfer_state(DISK_WRITE)) {
            put_number(state.boots);
            put_char(' ');
            put_number(state.writes);
            put_char('\n');
        }
        for (int tick = 0; tick < TICKS_PER_WRITE; tick++) {
            __asm__ volatile("sti; hlt");
            poll_card();
        }
    }
}
