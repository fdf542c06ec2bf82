// Command wherry combines kubectl with the commands that manage the cluster.
package main

import (
	"os"

	"github.com/wherry-project/wherry/internal/cli"
)

// version is set by the linker.
var version = "unknown"

func main() {
	becomeHost()
	cli.Main(version, os.Args)
}
