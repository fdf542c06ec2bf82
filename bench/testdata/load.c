// The loads on volumes and on the network beside Docker. Each prints its rate.
//   load append FILE   append 500 blocks of 4 KiB, each followed by fdatasync; appends a second
//   load overwrite FILE  the same from the start of the file, as a database writes its log
//   load write FILE    write 128 MiB to a new file, followed by fdatasync; MiB a second
//   load fetch HOST    read /large from port 80; MiB a second
#include <err.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

static char buffer[1 << 20];

static double now(void) {
	struct timespec t;
	clock_gettime(CLOCK_MONOTONIC, &t);
	return t.tv_sec + t.tv_nsec / 1e9;
}

static double store(const char *path, int flags, int count, int size, int sync_every) {
	int file = open(path, O_WRONLY | O_CREAT | flags, 0600);
	if (file < 0 || fsync(file))
		err(1, "open %s", path);
	memset(buffer, 'x', size);
	double began = now();
	for (int i = 1; i <= count; i++)
		if (write(file, buffer, size) != size || (i % sync_every == 0 && fdatasync(file)))
			err(1, "write %s", path);
	return count / (now() - began);
}

static double fetch(const char *host) {
	struct addrinfo *server, wanted = {.ai_family = AF_INET, .ai_socktype = SOCK_STREAM};
	if (getaddrinfo(host, "80", &wanted, &server))
		errx(1, "cannot resolve %s", host);
	int connection = socket(AF_INET, SOCK_STREAM, 0);
	if (connect(connection, server->ai_addr, server->ai_addrlen) || dprintf(connection, "GET /large\r\n") < 0)
		err(1, "ask %s", host);
	double began = now(), mebibytes = 0;
	for (ssize_t n; (n = read(connection, buffer, sizeof buffer)) > 0;)
		mebibytes += (double)n / sizeof buffer;
	if (mebibytes != 512)
		errx(1, "got %f MiB, want 512", mebibytes);
	return mebibytes / (now() - began);
}

int main(int argc, char **argv) {
	if (argc == 3 && !strcmp(argv[1], "append"))
		return printf("%f\n", store(argv[2], O_APPEND, 500, 4096, 1)) < 0;
	if (argc == 3 && !strcmp(argv[1], "overwrite"))
		return printf("%f\n", store(argv[2], 0, 500, 4096, 1)) < 0;
	if (argc == 3 && !strcmp(argv[1], "write"))
		return printf("%f\n", store(argv[2], O_TRUNC, 128, sizeof buffer, 128)) < 0;
	if (argc == 3 && !strcmp(argv[1], "fetch"))
		return printf("%f\n", fetch(argv[2])) < 0;
	errx(2, "usage: load append|overwrite|write|fetch TARGET");
}
