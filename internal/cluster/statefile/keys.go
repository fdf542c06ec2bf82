package statefile

import (
	"encoding/binary"
	"encoding/json"
	"io"

	"github.com/wherry-project/wherry/internal/base/seal"
)

// maxKeys limits the size of the keys' JSON document.
const maxKeys = 1 << 20

// keys is the JSON document at the beginning of the contents, after the format byte and its length.
type keys struct {
	Keys []key `json:"keys"`
}

type key struct {
	ID    uint32 `json:"id"`
	Bytes []byte `json:"bytes"`
}

func writeKeys(w io.Writer, list []seal.Key) error {
	var all keys
	for _, k := range list {
		all.Keys = append(all.Keys, key{ID: k.ID(), Bytes: k.Bytes()})
	}
	text, err := json.Marshal(all)
	if err != nil {
		return err
	}
	head := binary.BigEndian.AppendUint32([]byte{Format}, uint32(len(text)))
	_, err = w.Write(append(head, text...))
	return err
}

func readKeys(r io.Reader) ([]seal.Key, error) {
	head := make([]byte, 5)
	if _, err := io.ReadFull(r, head); err != nil {
		return nil, truncated(err)
	}
	if head[0] != Format {
		return nil, ErrNewerFormat
	}
	size := binary.BigEndian.Uint32(head[1:])
	if size > maxKeys {
		return nil, ErrDamaged
	}
	text := make([]byte, size)
	if _, err := io.ReadFull(r, text); err != nil {
		return nil, truncated(err)
	}
	var all keys
	if err := json.Unmarshal(text, &all); err != nil {
		return nil, ErrDamaged
	}
	var list []seal.Key
	for _, k := range all.Keys {
		opened, err := seal.OpenKey(k.ID, k.Bytes)
		if err != nil {
			return nil, ErrDamaged
		}
		list = append(list, opened)
	}
	return list, nil
}
