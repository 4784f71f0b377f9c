//! A range continues after the key that each reply names, until one names none.

use tokio::join;

use crate::mock::{Mock, ONE_NODE};

#[tokio::test]
async fn range_continues_after_an_empty_reply_and_after_an_error() {
    let (mut mock, client) = Mock::start(ONE_NODE).await;
    let mut range = client.range("{a}").from("{a}1");
    let mut answer = async |after: Option<&str>, reply: &str| {
        let request = mock.next_of("Q.RANGE").await;
        assert_eq!((request.option("FROM").as_deref(), request.option("AFTER").as_deref()), (Some("{a}1"), after));
        request.answer(reply);
    };

    let (page, ()) = join!(range.next_page(), async {
        answer(None, "*2\r\n$4\r\n{a}5\r\n*0\r\n").await;
        answer(Some("{a}5"), "-ERR unreadable\r\n").await;
    });
    assert!(page.is_err());

    let (page, ()) = join!(range.next_page(), answer(Some("{a}5"), "*2\r\n$-1\r\n*1\r\n$4\r\n{a}7\r\n"));
    assert_eq!((page, range.next_page().await), (Ok(Some(vec![b"{a}7".to_vec()])), Ok(None)));
}
