package deploy

import (
	"io"
	"slices"
	"strings"
	"testing"
)

type recordedWrites []string

func (w *recordedWrites) Write(p []byte) (int, error) {
	*w = append(*w, string(p))
	return len(p), nil
}

// No line waits for the end of the next line.
func TestLinesThatArriveTogetherShareAWrite(t *testing.T) {
	var got recordedWrites
	l := &logReader{out: &printer{stdout: &got}}
	stream := io.MultiReader(strings.NewReader("a\n\nb"), strings.NewReader("c\nd"))
	err := l.printLines(stream, instance{}, LogOptions{}, "| ")
	if want := []string{"| a\n| \n", "| bc\n", "| d\n"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("the writes are %q, %v; want %q", got, err, want)
	}
}
