from gossip.cli.demo.run import Row, format_table


def test_table_columns_fit_their_contents_and_80_columns() -> None:
    rows = [
        Row("1", "http://127.0.0.1:20001", "20011", "in sync", "1200", "wrote it", "hello"),
        Row("2", "http://127.0.0.1:20002", "20012", "differs", "1199", "not yet"),
        Row("3", "http://127.0.0.1:20003", "20013", "starting"),
    ]
    assert format_table(rows) == [
        "node  HTTP and status page    Redis port  state     keys  last write  greeting",
        "   1  http://127.0.0.1:20001  20011       in sync   1200  wrote it    hello",
        "   2  http://127.0.0.1:20002  20012       differs   1199  not yet     -",
        "   3  http://127.0.0.1:20003  20013       starting     -  -           -",
    ]
