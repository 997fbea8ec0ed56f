"""The causes for which a check may fail. The manual names each: a value is the page, and the words that do so."""

from enum import Enum

GUARANTEES, KEEP_THE_MAP = "docs/reference/guarantees.md", "docs/operate/keep-the-map.md"
MECHANISMS = "docs/internals/mechanisms.md"


class Excuse(Enum):
    # For a lost write
    CRASH_OF_LAST_HOLDER = GUARANTEES, "**A write survives its pod's death** only if another pod has it already."
    STOP_WITHOUT_WAIT = KEEP_THE_MAP, "With `off`, the map ends with the last pod."
    STOP_DURING_COPY = KEEP_THE_MAP, "if the stopping sidecar is itself still copying the map"
    NO_SUCCESSOR_IN_TIME = KEEP_THE_MAP, "Keys that the new pod hasn't copied by then are lost."
    EXPIRY_BY_OWN_CLOCK = GUARANTEES, "Each pod expires values by its own clock."
    WRITE_BY_WRONG_CLOCK = GUARANTEES, "the pod whose clock is ahead wins"
    TTL_BY_CLOCK_BEHIND = (
        GUARANTEES,
        "If a clock is an hour behind, the TTLs that its pod sets or renews end an hour early",
    )
    STOP_BEFORE_CLOCK_REPAIR = GUARANTEES, "If the pod dies before that, these writes are lost."
    GROUP_WITH_WRONG_CLOCK = MECHANISMS, "if several pods share the wrong clock, or are cut off with its pod"
    SIDE_THAT_SHRANK = MECHANISMS, "a side shrinks to one pod"

    # For a deleted key that returns, or a needless verdict
    WRONG_CLOCK = GUARANTEES, "A wrong clock counts as a long partition"
    WATERMARK_OF_OTHER_MAP = MECHANISMS, "also those of a peer that has founded another map"
    RETURN_TO_SINGLE_POD = MECHANISMS, "The keys that it deleted itself"
    RETURN_FROM_WRITER = GUARANTEES, "wrote or renewed since its last sync"
    RETURN_FROM_OTHER_MAP = MECHANISMS, "has started without the map"
    RETURN_FROM_GROUP = GUARANTEES, "A cut-off side of two or more pods has no such protection."

    # For a delete that is undone
    DELETE_BEFORE_PODS_HAVE_MET = MECHANISMS, "a delete can miss a value at a peer that DNS doesn't list yet"
    END_OF_REMEMBERING_POD = MECHANISMS, "A remembered delete ends with its pod"
    TOO_MANY_BLIND_DELETES = MECHANISMS, "Further deletes of absent keys leave no tombstone"
    PARTITION_OUTLASTS_TOMBSTONE = GUARANTEES, "A deleted key can return after a partition that outlasts its tombstone"

    # For a strict pod that starts without the map
    START_BEHIND_SILENCE = KEEP_THE_MAP, "after 40 s of silence, the new pod starts with an empty map"
    START_BEHIND_OLD_DNS = KEEP_THE_MAP, "so new that a DNS cache doesn't list them yet"

    # For a pod that stays unready
    STALL_UNDER_TWO_NAMES = KEEP_THE_MAP, "If some ready pods have one cluster name and others another"


def report(lives_by_excuse, excuses=Excuse):
    """Returns a table of the number of lives that have used each excuse."""
    rows = (f"{lives_by_excuse[each]:5}  {each.name.lower().replace('_', ' ')}" for each in excuses)
    return "\n".join(["lives  excuse", *rows])
