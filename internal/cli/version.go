package cli

import (
	"fmt"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
)

// addVersion makes `version` print Wherry's version first. The json and yaml output
// remains kubectl's.
func addVersion(root *cobra.Command, version string, streams genericiooptions.IOStreams) {
	for _, c := range root.Commands() {
		if c.Name() != "version" {
			continue
		}
		kubectl := c.Run
		c.Run = func(c *cobra.Command, args []string) {
			if o, _ := c.Flags().GetString("output"); o == "" && len(args) == 0 {
				fmt.Fprintf(streams.Out, "Wherry Version: %s\n", version)
			}
			kubectl(c, args)
		}
	}
}
