// Package startup shortens the initialization of kubectl's libraries, which takes longer than most commands. It must act before
// main, so importing it has the effect. Go initializes a package soon after its imports: keep them few.
package startup

import (
	"os"
	"runtime"
	"runtime/debug"

	"k8s.io/kubectl/pkg/util/i18n"
)

func init() {
	useHugePages()
	postponeCollection()
	// kubectl would compress, unpack and parse a catalog of messages, even for English. Wherry's own texts have no translations.
	// The call fails, at no cost but time, if this module's path sorts after k8s.io.
	_ = i18n.SetLoadTranslationsFunc(func() error { return nil })
}

// postponedPercent is the value of GOGC that lets the heap grow to 36 MB, instead of 4 MB, before the first garbage collection.
const postponedPercent = 900

// postponeCollection spares most commands all garbage collections. After the first collection, the usual pace returns.
func postponeCollection() {
	if os.Getenv("GOGC") != "" {
		return
	}
	usual := debug.SetGCPercent(postponedPercent)
	runtime.AddCleanup(new(*int), func(percent int) { debug.SetGCPercent(percent) }, usual)
}
