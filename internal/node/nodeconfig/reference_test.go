package nodeconfig

import (
	"testing"

	"github.com/spf13/pflag"

	"github.com/wherry-project/wherry/internal/testkit/reference"
)

func TestReference(t *testing.T) {
	var c Config
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	c.Flags(flags)
	reference.Settings(t, "noded", c, flags)
}
