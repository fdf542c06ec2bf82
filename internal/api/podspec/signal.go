package podspec

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// signals has the names of Linux's signals 1 to 31. The client, which may run on another system, reads them too.
const signals = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP TTIN TTOU URG " +
	"XCPU XFSZ VTALRM PROF WINCH IO PWR SYS"

// The real-time signals, as programs with the C library count them.
const firstRealTime, lastRealTime = 34, 64

// Signal returns the number of a signal with a name such as SIGQUIT, quit, 3 or SIGRTMIN+3, and reports whether it exists.
func Signal(name string) (int, bool) {
	short := strings.TrimPrefix(strings.ToUpper(name), "SIG")
	if i := slices.Index(strings.Fields(signals), short); i >= 0 {
		return i + 1, true
	}
	base := 0
	least := 1
	if rest, ok := strings.CutPrefix(short, "RTMIN"); ok {
		base = firstRealTime
		least = firstRealTime
		short = cmp.Or(rest, "0")
	} else if rest, ok := strings.CutPrefix(short, "RTMAX"); ok {
		base = lastRealTime
		least = firstRealTime
		short = cmp.Or(rest, "0")
	}
	n, err := strconv.Atoi(short)
	if err != nil || base+n < least || base+n > lastRealTime {
		return 0, false
	}
	return base + n, true
}
