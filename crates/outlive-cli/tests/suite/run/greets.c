/* Listens at port 7000 of all addresses. Answers each byte with its argument and the client's
 * address. */
#include <arpa/inet.h>
#include <stdio.h>
#include <unistd.h>

int main(int count, char **arguments) {
    int listener = socket(AF_INET6, SOCK_STREAM, 0), yes = 1;
    struct sockaddr_in6 address = {.sin6_family = AF_INET6, .sin6_port = htons(7000)};
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes);
    if (count != 2 || bind(listener, (void *)&address, sizeof address) || listen(listener, 9)) return 1;
    for (;;) {
        int client = accept(listener, (void *)&address, &(socklen_t){sizeof address});
        char text[INET6_ADDRSTRLEN], byte;
        inet_ntop(AF_INET6, &address.sin6_addr, text, sizeof text);
        if (fork() == 0) {
            while (read(client, &byte, 1) == 1) dprintf(client, "%s %s\n", arguments[1], text);
            return 0;
        }
        close(client);
    }
}
