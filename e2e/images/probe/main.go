// Probe tells what a container sees. The scenarios of e2e/parity run it under Docker and under Wherry.
//
//	probe report                      prints facts, a line each; the first word is the topic
//	probe serve [PORT [DNS_ADDRESS]]  prints the report and "ready", and serves until SIGTERM
//	probe ask tcp|udp ADDRESS [LIMIT] prints the answer of such a server: its $NAME, and the address of its client
//	probe bind ADDRESS                tries to listen
//	probe lookup NAME                 resolves a name by /etc/hosts and /etc/resolv.conf
//	probe query tcp|udp SERVER TYPE NAME  sends one DNS query, without search domains, as nginx does
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// patience limits the wait for an answer that is expected.
const patience = time.Minute

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "probe:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	arg := func(i int, otherwise string) string {
		if i < len(args) {
			return args[i]
		}
		return otherwise
	}
	switch arg(0, "") {
	case "report":
		return report()
	case "serve":
		return serve(ctx, ":"+arg(1, "8000"), arg(2, ""))
	case "ask":
		limit, err := time.ParseDuration(arg(3, patience.String()))
		if err != nil {
			return err
		}
		return ask(ctx, arg(1, ""), arg(2, ""), limit)
	case "bind":
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", arg(1, ""))
		if err != nil {
			return err
		}
		return l.Close()
	case "lookup":
		return lookup(ctx, arg(1, ""))
	case "query":
		return query(ctx, arg(1, ""), arg(2, ""), arg(3, ""), arg(4, ""))
	default:
		return errors.New("usage: probe report|serve|ask|bind|lookup|query …")
	}
}
