package runtimetest

import (
	"testing"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/fakeruntime"
)

func TestFake(t *testing.T) {
	Run(t, func(t *testing.T) Host {
		host := fakeruntime.NewHost(map[string]fakeruntime.Program{Path: Program})
		return Host{
			Open:   func(*testing.T) runtime.Runtime { return host.Open() },
			Layers: []string{"/layer"},
		}
	})
}
