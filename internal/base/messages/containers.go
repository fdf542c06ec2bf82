package messages

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

// The beginnings of the messages that continue with a quoted image.
const (
	backOffMark     = "Back-off pulling image "
	neverPullMark   = "Container image "
	invalidNameMark = "invalid image name " // of images.ErrInvalidName
)

const pullErrorMark = ": ErrImagePull: "

// PullBackOff is the message of a container in the state ImagePullBackOff.
func PullBackOff(image, cause string) string {
	return backOffMark + strconv.Quote(image) + pullErrorMark + cause
}

// NeverPull is the message of a container in the state ErrImageNeverPull.
func NeverPull(image string) string {
	return neverPullMark + strconv.Quote(image) + " is not present with pull policy of Never"
}

// PullCause returns the cause from a [PullBackOff], and any other message unchanged.
func PullCause(message string) string {
	rest, isBackOff := strings.CutPrefix(message, backOffMark)
	image, err := strconv.QuotedPrefix(rest) // an image can contain any mark
	if !isBackOff || err != nil {
		return message
	}
	if cause, found := strings.CutPrefix(rest[len(image):], pullErrorMark); found && cause != "" {
		return cause
	}
	return message
}

// PullObstacle is a cause of a failed pull that lies with the node, so that another image would not help.
type PullObstacle string

// The obstacles of a pull. The zero value stands for all other causes.
const (
	RegistryUnreachable PullObstacle = "the registry cannot be reached"
	NoSpaceForImage     PullObstacle = "the node's disk is full"
)

// PullFailed is the message of a container in the state ErrImagePull. obstacle may be empty.
func PullFailed(obstacle PullObstacle, cause error) string {
	switch text := cause.Error(); {
	case obstacle != "":
		return fmt.Sprintf("%s: %s", obstacle, text)
	case ParsePullObstacle(text) != "": // the cause only looks like an obstacle
		return "pull failed: " + text
	default:
		return text
	}
}

// ParsePullObstacle returns the obstacle in a [PullFailed], also within a [PullBackOff].
func ParsePullObstacle(message string) PullObstacle {
	switch first, _, _ := strings.Cut(PullCause(message), ": "); PullObstacle(first) {
	case RegistryUnreachable, NoSpaceForImage:
		return PullObstacle(first)
	default:
		return ""
	}
}

// NamesImage reports whether the message of a waiting container is about an image. The container may wait for
// its own image, or for that of a volume.
func NamesImage(message, image string) bool {
	return slices.ContainsFunc([]string{backOffMark, neverPullMark, invalidNameMark}, func(mark string) bool {
		return strings.HasPrefix(message, mark+strconv.Quote(image))
	})
}

// The kinds of a [Config], as kubectl spells them.
const (
	ConfigMap = "configmap"
	Secret    = "secret"
)

// Config is a ConfigMap or a Secret that a pod refers to.
type Config struct {
	Kind string
	Name string
}

// MissingConfig returns the error of a pod that needs a ConfigMap or a Secret that does not exist.
func MissingConfig(kind, name string) error {
	return errors.New(kind + " " + strconv.Quote(name) + " not found")
}

var missingConfig = lazyregexp.New(
	`^(?:MountVolume\.SetUp failed for volume "[-\w]+" : )?(configmap|secret) "([a-z0-9][-a-z0-9.]*)" not found(?:\n|$)`)

// ParseMissingConfig returns the object of a [MissingConfig], and reports whether the message begins with such
// an error.
func ParseMissingConfig(message string) (Config, bool) {
	match := missingConfig().FindStringSubmatch(message)
	if match == nil {
		return Config{}, false
	}
	return Config{Kind: match[1], Name: match[2]}, true
}

// SubPath names the subPath of a mount in an error, so that [WithoutValues] can remove it.
func SubPath(path string) string {
	return "subPath " + strconv.Quote(path)
}

// commandMark begins the text of an [os/exec.Error].
const commandMark = `exec: "`

// CommandNotFound reports whether a message of libcontainer says that a container's program is missing or not
// executable. The program is looked up in the container's init process, whose errors arrive only as text.
func CommandNotFound(message string) bool {
	return strings.Contains(message, commandMark)
}

// WithoutValues cuts a node's message about a container where it quotes a command or a subPath.
// Variables have been expanded in both, so they may contain the value of a Secret.
func WithoutValues(message string) string {
	if before, _, found := strings.Cut(message, `subPath "`); found {
		message = before + "a subPath cannot be used"
	}
	if before, _, found := strings.Cut(message, commandMark); found {
		message = before + "the command cannot be started"
	}
	return message
}

const probeFailedMark = " probe failed: "

// ProbeFailed is the message of the Event about a probe that has failed. kind is a word such as Readiness.
func ProbeFailed(kind, output string) string { return kind + probeFailedMark + output }

// ProbeOutput returns the output from a [ProbeFailed], and any other message unchanged.
func ProbeOutput(message string) string {
	if _, output, found := strings.Cut(message, probeFailedMark); found {
		return output
	}
	return message
}
