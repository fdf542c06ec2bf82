package main

import (
	"net"

	"github.com/wherry-project/wherry/internal/testkit/postgres"
)

// Query sends the statement args[1] to the PostgreSQL at the socket args[0], and returns the first column of the last row.
// It succeeds only if PostgreSQL has acknowledged the commit.
func (a *Agent) Query(args [2]string, value *string) (err error) {
	client, _ := a.databases.LoadOrStore(args[0], &postgres.Client{Dial: func() (net.Conn, error) { return net.Dial("unix", args[0]) }})
	*value, err = client.(*postgres.Client).Query(args[1])
	return err
}
