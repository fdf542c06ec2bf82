//go:build cgo && seccomp

package libct

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"unsafe"

	"github.com/moby/profiles/seccomp"
	"github.com/opencontainers/runc/libcontainer"
	"github.com/opencontainers/runc/libcontainer/configs"
	"github.com/opencontainers/runc/libcontainer/specconv"
	"github.com/opencontainers/runtime-spec/specs-go"
	"github.com/sirupsen/logrus"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// libcontainer builds the system call filter in every init and every exec, which takes longer
// than all other steps together. To avoid that, this package builds the filter once per profile
// and caches it in the kernel's format. libcontainer gets a configuration that filters nothing,
// but contains the cached filter as the name of an unknown system call. At the point where
// libcontainer would load its own filter, it logs that name as unknown, and a log hook
// (filterHook) loads the cached filter. Because this depends on a log message, podrun checks the
// waiting init and lets its program start only if the kernel reports both filters (checkSeccomp).
const filterPrefix = "wherry-filter:"

// setSeccomp configures the container's filter.
func setSeccomp(config *configs.Config, cache string, cfg runtime.ContainerConfig, spec *specs.Spec) error {
	if cfg.Privileged || cfg.Seccomp == runtime.SeccompUnconfined {
		return nil
	}
	full := func() (*configs.Seccomp, error) { return loadProfile(cfg.Seccomp, spec) }
	if !countsFilters() || cache == "" {
		var err error
		config.Seccomp, err = full()
		return err
	}
	filter, err := cachedFilter(cache, cfg.Seccomp, spec.Process.Capabilities.Bounding, full)
	if err != nil {
		return err
	}
	config.Seccomp = &configs.Seccomp{
		DefaultAction: configs.Allow,
		Flags:         filterFlags(),
		Syscalls:      []*configs.Syscall{{Name: filterPrefix + base64.RawStdEncoding.EncodeToString(filter), Action: configs.Errno}},
	}
	return nil
}

// loadProfile returns the container's profile, resolved for its capabilities, this kernel and
// this architecture.
func loadProfile(name string, spec *specs.Spec) (*configs.Seccomp, error) {
	var profile *specs.LinuxSeccomp
	var err error
	if name == "" || name == runtime.SeccompDefault {
		profile, err = seccomp.GetDefaultProfile(spec)
	} else {
		var b []byte
		if b, err = os.ReadFile(name); err != nil {
			return nil, shim.Errorf(shim.KindInvalid, "seccomp profile: %v", err)
		}
		profile, err = seccomp.LoadProfile(string(b), spec)
	}
	if err != nil {
		return nil, shim.Errorf(shim.KindInvalid, "seccomp profile %s: %v", name, err)
	}
	out, err := specconv.SetupSeccomp(profile)
	if err != nil {
		return nil, shim.Errorf(shim.KindInvalid, "seccomp profile %s: %v", name, err)
	}
	return out, nil
}

// filterFlags returns the flags that libcontainer uses for filters without flags.
func filterFlags() []specs.LinuxSeccompFlag {
	return []specs.LinuxSeccompFlag{specs.LinuxSeccompFlagSpecAllow}
}

// countsFilters reports whether the kernel reports the number of a process's filters.
func countsFilters() bool {
	_, ok := filtersOf("self")
	return ok
}

func filtersOf(pid string) (int, bool) {
	b, err := os.ReadFile("/proc/" + pid + "/status")
	if err != nil {
		return 0, false
	}
	for line := range strings.Lines(string(b)) {
		if v, ok := strings.CutPrefix(line, "Seccomp_filters:"); ok {
			n, err := strconv.Atoi(strings.TrimSpace(v))
			return n, err == nil
		}
	}
	return 0, false
}

// checkSeccomp returns an error unless an init that waits to execute its program has the intended
// filter.
func checkSeccomp(p *libcontainer.Process, config *configs.Seccomp) error {
	if config == nil || len(config.Syscalls) != 1 || !strings.HasPrefix(config.Syscalls[0].Name, filterPrefix) {
		return nil
	}
	pid, err := p.Pid()
	if err != nil {
		return err
	}
	// Filters belong to threads. The thread that will execute the program may not be the main
	// thread, because Init runs in main and not in an init function.
	threads, err := os.ReadDir("/proc/" + strconv.Itoa(pid) + "/task")
	if err != nil {
		return fmt.Errorf("the container's init exited before it executed its program: %w", err)
	}
	own, _ := filtersOf("self")
	for _, t := range threads {
		if n, _ := filtersOf(strconv.Itoa(pid) + "/task/" + t.Name()); n == own+2 {
			return nil
		}
	}
	return errors.New(
		"the container's system call filter was not loaded: podrun is incompatible with the libcontainer that it was built with")
}

// seccompInInit sets up the log hook in a process that will become an init.
func seccompInInit() {
	_ = os.Unsetenv("_LIBCONTAINER_LOGLEVEL") // it was meant for libcontainer's C code, which has run
	logrus.SetLevel(logrus.DebugLevel)
	logrus.AddHook(filterHook{discard: &logrus.Logger{Out: io.Discard, Formatter: noFormat{}}})
}

// filterHook loads the filter in libcontainer's message about an unknown system call. It keeps all debug messages from
// being encoded and sent to podrun, which would drop them.
type filterHook struct{ discard *logrus.Logger }

type noFormat struct{}

func (noFormat) Format(*logrus.Entry) ([]byte, error) { return nil, nil }

func (filterHook) Levels() []logrus.Level { return []logrus.Level{logrus.DebugLevel} }

// Fire panics if the filter cannot be loaded: libcontainer turns the panic into an error of the
// container's start, whereas it would ignore an error that Fire returns.
func (h filterHook) Fire(e *logrus.Entry) error {
	e.Logger = h.discard
	// Other messages quote the targets of mounts. A filter from there could fake the success of every step of the confinement.
	rest, ok := strings.CutPrefix(e.Message, `unknown seccomp syscall "`+filterPrefix)
	if !ok {
		return nil
	}
	text, _, _ := strings.Cut(rest, `"`)
	filter, err := base64.RawStdEncoding.DecodeString(text)
	if err == nil {
		err = loadFilter(filter)
	}
	if err != nil {
		panic(fmt.Errorf("load the system call filter: %w", err))
	}
	return nil
}

// loadFilter installs a filter for the calling thread and the program that it will execute.
func loadFilter(filter []byte) error {
	const size = int(unsafe.Sizeof(unix.SockFilter{}))
	if len(filter) == 0 || len(filter)%size != 0 {
		return fmt.Errorf("a filter cannot have %d bytes", len(filter))
	}
	code := make([]unix.SockFilter, len(filter)/size)
	copy(unsafe.Slice((*byte)(unsafe.Pointer(&code[0])), len(filter)), filter)
	prog := unix.SockFprog{Len: uint16(len(code)), Filter: &code[0]}
	_, _, errno := unix.RawSyscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
		unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW, uintptr(unsafe.Pointer(&prog)))
	if errno != 0 {
		return errno
	}
	return nil
}
