// Agent is the only service in a guest of e2e/replicas. It serves net/rpc on a virtio serial port, so that the test reaches a
// guest whose network is cut or whose disk hangs.
package main

import (
	"errors"
	"fmt"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "agent:", err)
		os.Exit(1)
	}
}

func run() error {
	if err := unix.Mlockall(unix.MCL_CURRENT | unix.MCL_FUTURE | unix.MCL_ONFAULT); err != nil {
		return fmt.Errorf("lock memory: %w", err)
	}
	if err := os.WriteFile("/proc/self/oom_score_adj", []byte("-1000"), 0); err != nil {
		return err
	}
	port, err := openPort()
	if err != nil {
		return err
	}
	if err := rpc.Register(&Agent{storage: sync.OnceValues(openStorage)}); err != nil {
		return err
	}
	rpc.ServeConn(port)
	return nil
}

// openPort waits for the serial port, which the kernel adds some time after it has loaded the driver.
func openPort() (*os.File, error) {
	for range 6000 {
		ports, err := filepath.Glob("/dev/vport*")
		if err != nil {
			return nil, err
		}
		if len(ports) > 0 {
			return os.OpenFile(ports[0], os.O_RDWR, 0)
		}
		time.Sleep(100 * time.Millisecond)
	}
	return nil, errors.New("the guest has no virtio serial port")
}

// Agent has the methods that the test calls. The frequent calls start no process, which is slow on an emulated processor.
type Agent struct {
	databases sync.Map // socket → *postgres.Client
	changes   sync.Map // device → *atomic.Int64
	storage   func() (storage, error)
	mu        sync.Mutex
	ballast   [][]byte
}

// Run runs a shell script, which ends at the first command that fails.
func (*Agent) Run(script string, output *string) error {
	out, err := exec.Command("sh", "-ec", "echo 0 >/proc/self/oom_score_adj\n"+script).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	*output = strings.TrimSpace(string(out))
	return nil
}

// Read returns the content of a file.
func (*Agent) Read(path string, content *string) error {
	b, err := os.ReadFile(path)
	*content = string(b)
	return err
}

// Squeeze allocates memory until the guest has only the given KiB available. With 0, it releases the memory.
func (a *Agent) Squeeze(leave int, _ *string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if leave == 0 {
		var err error
		for _, chunk := range a.ballast {
			err = errors.Join(err, unix.Munmap(chunk))
		}
		a.ballast = nil
		return err
	}
	for {
		available, err := availableKiB()
		if err != nil || available <= leave {
			return err
		}
		chunk, err := unix.Mmap(-1, 0, 1<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
		if err != nil {
			return err
		}
		for i := 0; i < len(chunk); i += 4096 {
			chunk[i] = 1
		}
		a.ballast = append(a.ballast, chunk)
	}
}

func availableKiB() (int, error) {
	info, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(info), "MemAvailable:")
	var available int
	_, err = fmt.Sscan(rest, &available)
	return available, err
}

// Fsync returns, for each file, the median time to overwrite a block and sync it. The files take turns, so they meet the same load.
func (*Agent) Fsync(paths []string, medians *[]time.Duration) error {
	const rounds = 41
	times := make([][]time.Duration, len(paths))
	for range rounds {
		for i, path := range paths {
			took, err := syncBlock(path)
			if err != nil {
				return err
			}
			times[i] = append(times[i], took)
		}
	}
	for _, t := range times {
		slices.Sort(t)
		*medians = append(*medians, t[rounds/2])
	}
	return nil
}

func syncBlock(path string) (time.Duration, error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	began := time.Now()
	if _, err := f.Write(make([]byte, 4096)); err != nil {
		return 0, err
	}
	err = f.Sync()
	return time.Since(began), err
}
