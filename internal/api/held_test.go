package api

import (
	"runtime"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func TestLargeObjectsAreSharedBeyondTheCache(t *testing.T) {
	codec := NewCodec(NewKinds(), 1)
	kind := &Kind{New: func() Object { return &corev1.ConfigMap{} }}
	decode := func(letter string) Object {
		message, err := (&corev1.ConfigMap{Data: map[string]string{"k": strings.Repeat(letter, minHeld)}}).Marshal()
		if err != nil {
			t.Fatal(err)
		}
		obj, err := codec.DecodeAs(kind, &Record{Revision: 7, Bytes: message})
		if err != nil {
			t.Fatal(err)
		}
		return obj
	}
	first := decode("a")
	runtime.GC()
	if decode("a") != first {
		t.Error("an object that is held was decoded again")
	}
	if other := decode("b").(*corev1.ConfigMap); other.Data["k"][0] != 'b' {
		t.Error("another content of the same revision got the held object")
	}
	runtime.KeepAlive(first)

	remaining := func() int {
		codec.held.mu.Lock()
		defer codec.held.mu.Unlock()
		return len(codec.held.byKey)
	}
	for began := time.Now(); remaining() > 0; time.Sleep(time.Millisecond) {
		if time.Since(began) > 5*time.Minute {
			t.Fatal("the codec retains an object that nobody holds")
		}
		runtime.GC()
	}
}
