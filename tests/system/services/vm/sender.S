/* Multiboot guest that sends one UDP datagram to TO:PORT through a legacy virtio network card, and then prints SENT.
   SUM is the checksum of the IPv4 header. */
        .code32
        .globl _start
        .long 0x1BADB002, 0, -0x1BADB002
        /* Find the card on PCI bus 0, enable its ports and DMA, and read the address of its ports. */
_start: mov $0x80000000 - 0x800, %ebx
1:      add $0x800, %ebx
        mov %ebx, %eax; mov $0xcf8, %dx; out %eax, %dx
        mov $0xcfc, %dx; in %dx, %eax
        cmp $0x10001af4, %eax
        jne 1b
        lea 4(%ebx), %eax; mov $0xcf8, %dx; out %eax, %dx
        mov $5, %ax; mov $0xcfc, %dx; out %ax, %dx
        lea 16(%ebx), %eax; mov $0xcf8, %dx; out %eax, %dx
        mov $0xcfc, %dx; in %dx, %eax
        and $~3, %eax
        mov %eax, %ebx
        /* Select the transmit queue, set its address, report that the driver is ready, and notify the card. */
        lea 14(%ebx), %edx; mov $1, %ax; out %ax, %dx
        lea 8(%ebx), %edx; mov $queue, %eax; shr $12, %eax; out %eax, %dx
        lea 18(%ebx), %edx; mov $7, %al; out %al, %dx
        lea 16(%ebx), %edx; mov $1, %ax; out %ax, %dx
2:      cmpw $0, used + 2
        je 2b
        mov $sent, %esi
3:      mov $0x3fd, %dx; in %dx, %al; test $0x20, %al; jz 3b
        mov $0x3f8, %dx; lodsb; out %al, %dx
        cmp $'\n', %al
        jne 3b
4:      cli; hlt; jmp 4b

sent:   .ascii "SENT\n"
packet: .skip 10                                                    /* virtio */
        .byte 0x52,0x55,10,0,2,2, 0x52,0x54,0,0x12,0x34,0x56, 8,0   /* Ethernet */
        .byte 0x45,0, 0,32, 0,0, 0,0, 64,17, SUM, 10,0,2,15, TO   /* IPv4 */
        .byte 0x10,0, PORT >> 8,PORT & 255, 0,12, 0,0               /* UDP */
        .ascii "ping"
end:
        .balign 4096
        /* 256 descriptors, the available ring with one entry, and the used ring. */
queue:  .long packet, 0, end - packet, 0
        .balign 4096
        .word 0, 1, 0
        .balign 4096
used:   .skip 4096
