package main

import (
	"testing"

	"github.com/spf13/pflag"

	"github.com/wherry-project/wherry/internal/testkit/reference"
)

func TestReference(t *testing.T) {
	var c config
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	c.flags(flags)
	reference.Settings(t, "noded", c, flags)
}
