"""The causes for which a check may fail. Each is a limit that the manual states."""

from enum import Enum


class Limits(Enum):
    """A member's definition is the page and the anchor of the manual's section that states the limit."""

    def __new__(cls, section):
        member = object.__new__(cls)
        member._value_, member.section = len(cls.__members__), section  # members may share a section
        return member


_GUARANTEES, _KEEP_THE_MAP, _MECHANISMS = "reference/guarantees", "operate/keep-the-map", "internals/mechanisms"


class Excuse(Limits):
    # For a lost write
    CRASH_OF_LAST_HOLDER = f"{_GUARANTEES}#the-single-server-guarantee"
    STOP_WITHOUT_WAIT = f"{_KEEP_THE_MAP}#wait-for-a-successor"
    STOP_DURING_COPY = f"{_KEEP_THE_MAP}#wait-for-a-successor"
    NO_SUCCESSOR_IN_TIME = f"{_KEEP_THE_MAP}#wait-for-a-successor"
    EXPIRY_BY_OWN_CLOCK = f"{_GUARANTEES}#clocks"
    WRITE_BY_WRONG_CLOCK = f"{_GUARANTEES}#clocks"
    TTL_BY_CLOCK_BEHIND = f"{_GUARANTEES}#clocks"
    STOP_BEFORE_CLOCK_REPAIR = f"{_GUARANTEES}#clocks"
    GROUP_WITH_WRONG_CLOCK = f"{_MECHANISMS}#wrong-clocks"
    SIDE_THAT_SHRANK = f"{_MECHANISMS}#stale-nodes"
    RENEWAL_OF_REPLACED_SESSION = f"{_GUARANTEES}#renewals"

    # For a deleted key that returns, or a needless verdict
    WRONG_CLOCK = f"{_GUARANTEES}#clocks"
    CLOCK_BEFORE_START_OF_MAP = f"{_MECHANISMS}#wrong-clocks"
    WATERMARK_OF_OTHER_MAP = f"{_MECHANISMS}#stale-nodes"
    RETURN_TO_SINGLE_POD = f"{_MECHANISMS}#stale-nodes"
    RETURN_FROM_WRITER = f"{_GUARANTEES}#network-partitions"
    RETURN_BEFORE_SYNC_COUNTS = f"{_MECHANISMS}#stale-nodes"
    RETURN_AMONG_STALE_PODS = f"{_MECHANISMS}#stale-nodes"
    RETURN_FROM_OTHER_MAP = f"{_MECHANISMS}#stale-nodes"
    RETURN_FROM_GROUP = f"{_GUARANTEES}#network-partitions"

    # For a delete that is undone
    DELETE_BEFORE_PODS_HAVE_MET = f"{_MECHANISMS}#deletes-of-absent-keys"
    END_OF_REMEMBERING_POD = f"{_MECHANISMS}#deletes-of-absent-keys"
    TOO_MANY_BLIND_DELETES = f"{_MECHANISMS}#deletes-of-absent-keys"
    PARTITION_OUTLASTS_TOMBSTONE = f"{_GUARANTEES}#network-partitions"

    # For a member that is lost, or returns
    CHANGE_AT_UNKNOWN_POD = f"{_GUARANTEES}#collections-in-a-partition"

    # For a strict pod that starts without the map
    START_BEHIND_SILENCE = f"{_KEEP_THE_MAP}#when-all-peers-look-dead"
    START_BEHIND_OLD_DNS = f"{_KEEP_THE_MAP}#when-all-peers-look-dead"

    # For a pod that stays unready
    STALL_UNDER_TWO_NAMES = f"{_KEEP_THE_MAP}#a-changed-cluster-name"
