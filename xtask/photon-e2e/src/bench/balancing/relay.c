/* SPDX-License-Identifier: Apache-2.0 */
/*
 * relay PORT BACKEND_PORT
 *
 * Copies bytes between each client and its own connection to the backend, with one recv and one send per message.
 * Sends block, so this suits only small messages on loopback.
 */
#include <arpa/inet.h>
#include <err.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#define SOCKETS_MAX 16384
#define EVENTS_MAX 1024
#define CLOSED (-1)

/* The other socket of each pair, by file descriptor. */
static int peers[SOCKETS_MAX];
static int poller;

static int check(int result, const char *call)
{
	if (result < 0)
		err(1, "%s", call);
	return result;
}

static struct sockaddr_in loopback(const char *port)
{
	return (struct sockaddr_in){AF_INET, htons(atoi(port)), {htonl(INADDR_LOOPBACK)}};
}

static void watch(int fd, unsigned events)
{
	struct epoll_event event = {events, {.fd = fd}};
	check(epoll_ctl(poller, EPOLL_CTL_ADD, fd, &event), "epoll_ctl");
}

static void add_socket(int fd, int peer)
{
	const int on = 1;
	if (fd >= SOCKETS_MAX)
		errx(1, "too many connections");
	peers[fd] = peer;
	check(setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on)), "setsockopt");
	watch(fd, EPOLLIN | EPOLLRDHUP | EPOLLET);
}

static void accept_client(int listener, const struct sockaddr_in *backend)
{
	int client = check(accept(listener, NULL, NULL), "accept");
	int member = check(socket(AF_INET, SOCK_STREAM, 0), "socket");
	check(connect(member, (const struct sockaddr *)backend, sizeof(*backend)), "connect");
	add_socket(client, member);
	add_socket(member, client);
}

static void forward(int fd, unsigned events)
{
	static char buffer[16384];
	int peer = peers[fd];
	ssize_t bytes;
	if (peer == CLOSED)
		return;
	/* A short read has emptied the socket. A failed send is followed by a hang-up event of the peer. */
	do {
		bytes = recv(fd, buffer, sizeof(buffer), MSG_DONTWAIT);
		if (bytes > 0)
			send(peer, buffer, bytes, MSG_NOSIGNAL);
	} while (bytes == sizeof(buffer));
	if (events & (EPOLLRDHUP | EPOLLHUP)) {
		peers[fd] = CLOSED;
		peers[peer] = CLOSED;
		close(fd);
		close(peer);
	}
}

int main(int argc, char **argv)
{
	if (argc != 3)
		errx(2, "usage: relay PORT BACKEND_PORT");
	struct sockaddr_in address = loopback(argv[1]);
	struct sockaddr_in backend = loopback(argv[2]);
	int listener = check(socket(AF_INET, SOCK_STREAM, 0), "socket");
	check(bind(listener, (struct sockaddr *)&address, sizeof(address)), "bind");
	check(listen(listener, 4096), "listen");
	poller = check(epoll_create1(0), "epoll_create1");
	watch(listener, EPOLLIN);
	for (;;) {
		struct epoll_event events[EVENTS_MAX];
		int count = epoll_wait(poller, events, EVENTS_MAX, -1);
		int has_client = 0;
		for (int index = 0; index < count; index++) {
			if (events[index].data.fd == listener)
				has_client = 1;
			else
				forward(events[index].data.fd, events[index].events);
		}
		/* Last, so that no event of a closed socket applies to a new one with the same number. */
		if (has_client)
			accept_client(listener, &backend);
	}
}
