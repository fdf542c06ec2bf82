// Package filecopy has both ends of `wherry compose cp`, with the rules of `docker cp`. One end packs a tar archive, and the
// other unpacks it.
//
// The container's end is an ordinary exec, so it can do nothing that the container's own programs cannot. It needs no program of
// the image: the process that enters a container is a sealed copy of podrun, and executes itself again.
package filecopy

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

const (
	// Self is the program of the commands in a container.
	Self = "/proc/self/exe"
	// Arg is their first argument, for which podrun calls Serve.
	Arg = "copy"
)

// Request is the container's half of a copy. One field is set.
type Request struct {
	Pack   *Source      `json:"pack,omitempty"`
	Unpack *Destination `json:"unpack,omitempty"`
}

// Command returns the command that carries the request out in a container.
func (r Request) Command() ([]string, error) {
	text, err := json.Marshal(r)
	return []string{Self, Arg, string(text)}, err
}

// Serve carries out the request in the last argument of a Command.
func Serve(argument string, in io.Reader, out, warnings io.Writer) error {
	var r Request
	if err := json.Unmarshal([]byte(argument), &r); err != nil {
		return err
	}
	switch {
	case r.Pack != nil:
		return r.Pack.Pack(out, warnings)
	case r.Unpack != nil:
		return r.Unpack.Unpack(in, warnings)
	}
	return errors.New("the request names nothing to copy")
}

func warnOfSpecialFile(warnings io.Writer, name string) {
	fmt.Fprintf(warnings, "Warning: %q is left out, because it is a device, a socket or a pipe\n", name)
}
