// The program of the images in the comparisons. It is C, so that its own start adds next to nothing to either system's time.
//   serve pause       sleep, as the sandbox of a Kubernetes pod
//   serve echo TEXT   print TEXT and exit
//   serve check       connect to port 80, and send "healthy" and the host name to UDP port 9999 of $NODE
//   serve [MS]        send the host name there, print $LINES lines, wait MS milliseconds, and answer HTTP on port 80
#include <arpa/inet.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static void quit(int number) { _exit(0); }

int main(int argc, char **argv) {
	static const char answer[] = "HTTP/1.0 200 OK\r\n\r\n";
	struct sockaddr_in own = {AF_INET, htons(80)}, node = {AF_INET, htons(9999)};
	char text[1024];

	signal(SIGTERM, quit);
	signal(SIGPIPE, SIG_IGN);
	if (argc == 3 && !strcmp(argv[1], "echo"))
		return puts(argv[2]) < 0;
	while (argc == 2 && !strcmp(argv[1], "pause"))
		pause();
	int check = argc == 2 && !strcmp(argv[1], "check");
	if (check && connect(socket(AF_INET, SOCK_STREAM, 0), (void *)&own, sizeof own))
		return 1;
	char *name = stpcpy(text, check ? "healthy " : "");
	if (!getenv("NODE") || inet_pton(AF_INET, getenv("NODE"), &node.sin_addr) != 1 || gethostname(name, 256) ||
	    sendto(socket(AF_INET, SOCK_DGRAM, 0), text, strlen(text), 0, (void *)&node, sizeof node) < 0)
		return 1;
	if (check)
		return 0;
	for (int line = 1; getenv("LINES") && line <= atoi(getenv("LINES")); line++)
		dprintf(1, "line %d\n", line);
	if (argc == 2)
		usleep(1000 * atoi(argv[1]));
	int listener = socket(AF_INET, SOCK_STREAM, 0);
	setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));
	if (bind(listener, (void *)&own, sizeof own) || listen(listener, 64))
		return 1;
	for (int client; (client = accept(listener, 0, 0)) >= 0; close(client))
		if (read(client, text, sizeof text) > 0)
			(void)!write(client, answer, sizeof answer - 1);
	return 1;
}
