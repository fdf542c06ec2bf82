package proxy

import (
	"io"
	"net/http"
	"sync"
)

// The limits of the bodies that are held for retries and mirrors.
const (
	maxRecorded    = 64 << 10
	maxAllRecorded = 8 << 20
)

// recording collects a request's body while it is forwarded. Its methods accept a nil receiver, which records nothing.
type recording struct {
	mu        sync.Mutex
	data      []byte
	limit     int
	complete  bool
	abandoned bool
	then      func(body []byte) // called on completion, unless it is nil
}

func (r *recording) add(p []byte, last bool) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.complete || r.abandoned {
		return
	}
	if len(r.data)+len(p) > r.limit {
		r.abandoned = true
		r.data = nil
		return
	}
	r.data = append(r.data, p...)
	r.complete = last
	if last && r.then != nil {
		r.then(r.data)
	}
}

// body returns the body, if all of it was recorded.
func (r *recording) body() (data []byte, complete bool) {
	if r == nil {
		return nil, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.data, r.complete
}

// finish ends the recording, and reports whether it was complete.
func (r *recording) finish() bool {
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.abandoned = true
	return r.complete
}

// beginRecording starts the mirrors of a request, and records its body if mirrors or retries need that. The caller must call
// endRecording, also after an error.
func (f *forwarder) beginRecording(out *http.Request) error {
	var mirror func([]byte)
	if chosen := f.sel.chooseMirrors(); len(chosen) > 0 && out.Header.Get("Upgrade") == "" {
		mirror = f.mirrorTo(chosen, out)
		if out.Body == nil {
			mirror(nil)
			return nil
		}
		f.awaitingBody = len(chosen)
	}
	needsBody := mirror != nil || f.sel.retries() != 0
	if out.Body == nil || !needsBody || out.ContentLength > maxRecorded {
		return nil
	}
	size := maxRecorded
	if out.ContentLength > 0 {
		size = int(out.ContentLength)
	}
	if !f.proxy.recorded.Acquire(f.sel.route.Source.Namespace, size) {
		return nil
	}
	f.upload.recording = &recording{limit: size, then: mirror}
	if f.sel.retries() == 0 || out.ContentLength < 0 { // a stream may wait for the response
		return nil
	}
	// An endpoint that fails at once would otherwise leave the body half read.
	_, err := io.Copy(io.Discard, f.newBody(out))
	return err
}

func (f *forwarder) endRecording() {
	if !f.upload.recording.finish() {
		f.proxy.mirrors.dropped.Add(uint64(f.awaitingBody))
	}
	if f.upload.recording != nil {
		f.proxy.recorded.Release(f.sel.route.Source.Namespace, f.upload.recording.limit)
	}
}
