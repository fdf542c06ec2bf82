//go:build cgo && seccomp

package libct

import (
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"

	"github.com/opencontainers/runc/libcontainer/configs"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// rlimits reduces the limits to what this machine permits. They belong into libcontainer's configuration, which also applies
// to execs: specconv ignores the limits of the OCI specification.
func rlimits(wanted []runtime.Rlimit, warnings *[]string) ([]configs.Rlimit, error) {
	var out []configs.Rlimit
	for _, w := range wanted {
		kind, ok := rlimitKinds()["RLIMIT_"+strings.ToUpper(w.Name)]
		if !ok {
			return nil, shim.Errorf(shim.KindInvalid, "unknown limit %q", w.Name)
		}
		most, err := highestRlimit(kind, !w.NoRaise && has(unix.CAP_SYS_RESOURCE))
		if err != nil {
			return nil, fmt.Errorf("limit %s: %w", w.Name, err)
		}
		if w.Hard > most {
			*warnings = append(*warnings, fmt.Sprintf("limit %s: %d exceeds the maximum on this machine, %d", w.Name, w.Hard, most))
		}
		out = append(out, configs.Rlimit{Type: kind, Soft: min(w.Soft, most), Hard: min(w.Hard, most)})
	}
	return out, nil
}

// highestRlimit returns the highest hard limit that a container can get, with or without raising that of this process.
func highestRlimit(kind int, raise bool) (uint64, error) {
	if !raise {
		var own unix.Rlimit
		err := unix.Getrlimit(kind, &own)
		return own.Max, err
	}
	if kind != unix.RLIMIT_NOFILE {
		return math.MaxUint64, nil
	}
	text, err := os.ReadFile("/proc/sys/fs/nr_open")
	if err != nil {
		return 0, err
	}
	return strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
}

func rlimitKinds() map[string]int {
	return map[string]int{
		"RLIMIT_AS": unix.RLIMIT_AS, "RLIMIT_CORE": unix.RLIMIT_CORE, "RLIMIT_CPU": unix.RLIMIT_CPU, "RLIMIT_DATA": unix.RLIMIT_DATA,
		"RLIMIT_FSIZE": unix.RLIMIT_FSIZE, "RLIMIT_LOCKS": unix.RLIMIT_LOCKS, "RLIMIT_MEMLOCK": unix.RLIMIT_MEMLOCK,
		"RLIMIT_MSGQUEUE": unix.RLIMIT_MSGQUEUE, "RLIMIT_NICE": unix.RLIMIT_NICE, "RLIMIT_NOFILE": unix.RLIMIT_NOFILE,
		"RLIMIT_NPROC": unix.RLIMIT_NPROC, "RLIMIT_RSS": unix.RLIMIT_RSS, "RLIMIT_RTPRIO": unix.RLIMIT_RTPRIO,
		"RLIMIT_RTTIME": unix.RLIMIT_RTTIME, "RLIMIT_SIGPENDING": unix.RLIMIT_SIGPENDING, "RLIMIT_STACK": unix.RLIMIT_STACK,
	}
}
